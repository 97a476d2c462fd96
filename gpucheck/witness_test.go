package gpucheck

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func gzipped(t *testing.T, text string) []byte {
	t.Helper()
	var archive bytes.Buffer
	w := gzip.NewWriter(&archive)
	_, err := io.WriteString(w, text)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return archive.Bytes()
}

func TestWitnessRunsCompressedBinary(t *testing.T) {
	passing := gzipped(t, "#!/bin/sh\ntest \"$1\" = -gpu\n")
	for _, c := range []struct {
		name    string
		archive []byte
		want    string // in the error; empty for none
	}{
		{"passing", passing, ""},
		{"failing", gzipped(t, "#!/bin/sh\necho the copies differ; exit 1\n"), "witness.test: the copies differ\n"},
		{"truncated", passing[:len(passing)-4], "witness.test.gz: unexpected EOF"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tools, temporary := t.TempDir(), t.TempDir()
			t.Setenv("TMPDIR", temporary)
			if err := os.WriteFile(filepath.Join(tools, "witness.test.gz"), c.archive, 0o600); err != nil {
				t.Fatal(err)
			}
			err := witness(t.Context(), &check{Machine: &Machine{Tools: tools, Log: io.Discard}})
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
			if left, _ := os.ReadDir(temporary); len(left) > 0 {
				t.Errorf("the temporary directory still has %v", left)
			}
		})
	}
}
