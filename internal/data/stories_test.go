package data

import (
	"bytes"
	"os"
	"testing"
)

func TestStoriesAreRegeneratedIdentically(t *testing.T) {
	s := Settings{Path: []string{Stories}, Format: FormatText, CacheDir: t.TempDir()}
	var versions [2][]byte
	for i := range versions {
		files, err := listPath(t, s)
		if err != nil || len(files) != 50 {
			t.Fatalf("got %d files and error %v, want 50 files", len(files), err)
		}
		if versions[i], err = os.ReadFile(files[7].path); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(files[7].path, 10); err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(versions[0], versions[1]) || !bytes.Contains(versions[0], []byte("Once upon a time")) {
		t.Errorf("first version:\n%.300s\nafter repair:\n%.300s", versions[0], versions[1])
	}
}
