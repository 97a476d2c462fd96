package gpucheck

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// witness cross-checks package cuda against an independent driver binding (gorgonia.org/cu) by running witness.test.
// The bundle has it as witness.test.gz, because half of it is a second copy of the kernels' PTX. The archive takes
// precedence, because a bundle that is copied over an older one leaves that one's witness.test.
func witness(ctx context.Context, c *check) error {
	binary := filepath.Join(c.Tools, "witness.test")
	archive := binary + ".gz"
	switch {
	case isMissing(archive) && isMissing(binary):
		return notRun("%s was not found; make gpu-check-bundle builds a bundle that has it", archive)
	case c.Simulated:
		return notRun("it needs NVIDIA's driver; make witness runs it on the simulator")
	case isMissing(archive):
		return runWitness(ctx, c, binary, "run chmod +x "+text.ShellJoin(binary))
	}
	dir, err := os.MkdirTemp("", "gofsdp-witness-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	binary = filepath.Join(dir, "witness.test")
	switch err := decompressProgram(binary, archive); {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("decompressing %s: %w; set TMPDIR to a directory with more free space", archive, err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w; make the bundle readable", err)
	case err != nil:
		return fmt.Errorf("decompressing %s: %w; copy the bundle again", archive, err)
	}
	return runWitness(ctx, c, binary, "set TMPDIR to a directory that is not mounted noexec")
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// runWitness runs the test binary. The advice is for one that may not be executed.
func runWitness(ctx context.Context, c *check, binary, advice string) error {
	switch output, err := c.output(ctx, binary, "-gpu", "-test.v", "-test.count", "1"); {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w; %s", err, advice)
	case err != nil:
		return fmt.Errorf("%s: %w", filepath.Base(binary), testBinaryError(err, output))
	}
	return nil
}

// decompressProgram writes the content of a gzip file to an executable file.
func decompressProgram(path, archive string) error {
	compressed, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer compressed.Close()
	program, err := gzip.NewReader(compressed)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, program)
	return errors.Join(err, f.Close())
}

// testBinaryError describes a go test -v binary, without parallel tests, that ended with err. The first line names the
// first test that failed, or else the one that was running. The start of that test's output follows.
func testBinaryError(err error, output string) error {
	const maxLines = 12
	var test string
	var lines []string
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		switch name, starts := strings.CutPrefix(line, "=== RUN"); {
		case starts && !strings.Contains(name, "/"):
			test, lines = strings.TrimSpace(name), nil
		case strings.HasPrefix(line, "--- FAIL"):
			return fmt.Errorf("%s failed\n%s", test, strings.Join(lines, "\n"))
		case !starts && line != "" && len(lines) < maxLines:
			lines = append(lines, line)
		}
	}
	if test == "" { // a problem of the driver or the loader
		return errors.New(strings.Join(append(lines, err.Error()), "\n"))
	}
	return fmt.Errorf("%s crashed: %w\n%s", test, err, strings.Join(lines, "\n"))
}
