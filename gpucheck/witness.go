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
)

// witness cross-checks package cuda against an independent driver binding (gorgonia.org/cu) by running witness.test.
// The bundle has it as witness.test.gz, because half of it is a second copy of the kernels' PTX.
func witness(ctx context.Context, c *check) error {
	binary := filepath.Join(c.Tools, "witness.test")
	if _, err := os.Stat(binary); err == nil {
		return runWitness(ctx, c, binary)
	}
	archive, err := os.Open(binary + ".gz")
	if err != nil {
		return notRun("%s was not found; make witness-binary builds it", binary)
	}
	defer archive.Close()
	dir, err := os.MkdirTemp("", "gofsdp-witness-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	binary = filepath.Join(dir, "witness.test")
	if err := decompressProgram(binary, archive); err != nil {
		return fmt.Errorf("decompressing %s: %w", archive.Name(), err)
	}
	err = runWitness(ctx, c, binary)
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w\nif the temporary directory is mounted noexec, run gunzip %s", err, archive.Name())
	}
	return err
}

func runWitness(ctx context.Context, c *check, binary string) error {
	output, err := c.start(ctx, binary, "-gpu", "-test.v", "-test.count", "1")
	if err != nil {
		return testBinaryError(binary, err, output)
	}
	return nil
}

// decompressProgram writes the content of a gzip stream to an executable file.
func decompressProgram(path string, archive io.Reader) error {
	program, err := gzip.NewReader(archive)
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

// testBinaryError describes a failed go test binary. It starts with the first output line that is not a test banner.
func testBinaryError(binary string, err error, output string) error {
	cause := err.Error()
	for line := range strings.Lines(output) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "---") && !strings.HasPrefix(line, "===") && line != "FAIL" {
			cause = line
			break
		}
	}
	return fmt.Errorf("%s: %s\n%w; output:\n%s", filepath.Base(binary), cause, err, output)
}
