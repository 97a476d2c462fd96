package data

import (
	"crypto/sha256"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestImageFileIsHashedAgainOnlyAfterAChange(t *testing.T) {
	path, old := filepath.Join(t.TempDir(), "a.png"), time.Now().Add(-time.Hour)
	image := testImages["A.png"]
	// Decoders ignore what follows an image.
	check := func(suffix string, modified time.Time, wantSuffix string) {
		t.Helper()
		must(t, os.WriteFile(path, []byte(image+suffix), 0o644))
		must(t, os.Chtimes(path, modified, modified))
		digest, err := digestImageFile(path)
		must(t, err)
		if digest.hash != sha256.Sum256([]byte(image+wantSuffix)) {
			t.Errorf("after writing %q, the hash is not that of %q", suffix, wantSuffix)
		}
	}
	check("a", old, "a")
	check("b", old, "a")
	check("bb", old, "bb")
	check("cc", old.Add(time.Second), "cc")
	recent := time.Now().Add(time.Minute)
	check("dd", recent, "dd")
	check("ee", recent, "ee")
}
