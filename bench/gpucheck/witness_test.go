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
	const passes, fails = "#!/bin/sh\ntest \"$1\" = -gpu\n", "#!/bin/sh\necho the copies differ; exit 1\n"
	passing := gzipped(t, passes)
	for _, c := range []struct {
		name      string
		archive   []byte
		plain     string      // witness.test
		mode      os.FileMode // of witness.test
		simulated bool
		want      string // in the error's first line, which the console shows; empty for no error
	}{
		{name: "passing", archive: passing},
		{name: "failing", archive: gzipped(t, fails), want: "witness.test: the copies differ"},
		{name: "truncated", archive: passing[:len(passing)-4], want: "witness.test.gz: unexpected EOF; copy the bundle again"},
		{name: "over an older bundle", archive: gzipped(t, fails), plain: passes, mode: 0o700, want: "the copies differ"},
		{name: "uncompressed", plain: passes, mode: 0o700},
		{name: "not executable", plain: passes, mode: 0o600, want: "permission denied; run chmod +x /"},
		{name: "simulated", archive: passing, simulated: true, want: "make witness runs it on the simulator"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tools, temporary := t.TempDir(), t.TempDir()
			t.Setenv("TMPDIR", temporary)
			var err error
			if c.archive != nil {
				err = os.WriteFile(filepath.Join(tools, "witness.test.gz"), c.archive, 0o600)
			}
			if c.plain != "" {
				err = errors.Join(err, os.WriteFile(filepath.Join(tools, "witness.test"), []byte(c.plain), c.mode))
			}
			if err != nil {
				t.Fatal(err)
			}
			err = witness(t.Context(), &check{Machine: &Machine{Tools: tools, Log: io.Discard, Simulated: c.simulated}})
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(firstLine(err.Error()), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
			if left, _ := os.ReadDir(temporary); len(left) > 0 {
				t.Errorf("the temporary directory still has %v", left)
			}
		})
	}
}

func TestTestBinaryErrorNamesTheTest(t *testing.T) {
	const passed = "=== RUN   TestDevice\n    a_test.go:1: one GPU\n--- PASS: TestDevice (0.00s)\n"
	registers := strings.Repeat("r9 0x0\n", 40)
	for output, want := range map[string]string{
		passed + "=== RUN   TestCopy\n    a_test.go:2: byte 3\n--- FAIL: TestCopy (0.00s)\n" + passed + "FAIL\n": "TestCopy failed\na_test.go:2: byte 3",

		"=== RUN   TestAll\n=== RUN   TestAll/a\n    differs\n=== RUN   TestAll/b\n--- FAIL: TestAll (0.00s)\n": "TestAll failed\ndiffers",

		passed + "=== RUN   TestCopy\nSIGSEGV\n" + registers: "TestCopy crashed: exit status 2\nSIGSEGV" + strings.Repeat("\nr9 0x0", 11),

		"no driver\n": "no driver\nexit status 2",
	} {
		if got := testBinaryError(errors.New("exit status 2"), output).Error(); got != want {
			t.Errorf("after\n%s\ngot %q, want %q", output, got, want)
		}
	}
}
