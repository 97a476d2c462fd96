package provenance

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestBinaryDigestIsReusedOnlyForSameFile(t *testing.T) {
	content, err := os.ReadFile(os.Args[0])
	if err != nil {
		t.Fatal(err)
	}
	own, inherited := record.Known(record.Hash(content)), record.Known("sha256:inherited")
	for name, c := range map[string]struct {
		parent *Binary
		want   record.Value[string]
	}{
		"no parent":    {nil, own},
		"same file":    {&Binary{Digest: inherited, File: ThisBinary().File}, inherited},
		"other file":   {&Binary{Digest: inherited, File: fileIdentity("binary.go")}, own},
		"unknown file": {&Binary{Digest: inherited}, own},
	} {
		if got := BinaryDigest(c.parent); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestFileIdentityChangesWithRebuildOfSameSize(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gofsdp")
	if err := os.WriteFile(path, []byte("build"), 0o755); err != nil {
		t.Fatal(err)
	}
	before := fileIdentity(path)
	if err := os.Chtimes(path, time.Time{}, time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if after := fileIdentity(path); after == "" || after == before {
		t.Errorf("identity %q before the rebuild and %q after it", before, after)
	}
}
