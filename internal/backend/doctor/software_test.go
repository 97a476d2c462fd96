package doctor

import (
	"fmt"
	"os"
	"testing"
	"testing/fstest"
)

func TestSoftwareReportsLibraryVersionsAndRedactsSecrets(t *testing.T) {
	for _, libfabric := range []string{"libfabric-aws-2.4.0amzn5.0-1.amzn2023.x86_64", "libfabric1-aws_2.4.0amzn5.0_amd64"} {
		s := Sources{Root: t.TempDir(), Environ: []string{"NCCL_DEBUG=WARN", "FI_AUTH_KEY=k", "OTHER=x"}}
		if err := os.CopyFS(s.Root, fstest.MapFS{
			efaPackageList[1:]:       {Data: []byte("# EFA installer version: 1.49.0\n" + libfabric)},
			"usr/lib/libnccl-net.so": {Data: []byte("Initializing aws-ofi-nccl 1.20.0")},
			"etc/nccl.conf":          {Data: []byte("NCCL_DEBUG=INFO\nNCCL_ALGO=Ring\n")},
		}); err != nil {
			t.Fatal(err)
		}
		const want = "map[aws-ofi-nccl:1.20.0 efa-installer:1.49.0 libfabric:2.4.0amzn5.0] map[FI_AUTH_KEY:REDACTED NCCL_ALGO:Ring NCCL_DEBUG:WARN]"
		if got := s.Software(); fmt.Sprint(got.Libraries, got.Settings) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
