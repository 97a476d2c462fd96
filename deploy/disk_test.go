package deploy

import (
	"strings"
	"testing"
)

func TestWorkerDiskWarning(t *testing.T) {
	for gib, want := range map[int64]string{137: "", 170: "leave about 160 GiB", 190: "stays Pending on a node with the published example's 200 GiB"} {
		got := strings.Join(diskWarnings(Workload{InputBytes: gib << 30, ExportBytes: 1}, Options{}), "\n")
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%d GiB of downloads: got %q, want %q", gib, got, want)
		}
	}
}
