package gpucheck

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// witness cross-checks package cuda against an independent driver binding (gorgonia.org/cu) by running witness.test.
func witness(ctx context.Context, c *check) error {
	binary := filepath.Join(c.Tools, "witness.test")
	if _, err := os.Stat(binary); err != nil {
		return notRun("%s was not found; make witness-binary builds it", binary)
	}
	output, err := c.start(ctx, binary, "-gpu", "-test.v", "-test.count", "1")
	if err != nil {
		return testBinaryError(binary, err, output)
	}
	return nil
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
