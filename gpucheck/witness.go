package gpucheck

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// witness runs the test binary of the independent binding.
func witness(ctx context.Context, c *check) error {
	binary := filepath.Join(c.Tools, "witness.test")
	if _, err := os.Stat(binary); err != nil {
		return lacks("%s was not found; make witness-binary builds it", binary)
	}
	said, err := c.start(ctx, binary, "-gpu", "-test.v", "-test.count", "1")
	if err != nil {
		return failed(binary, err, said)
	}
	return nil
}

// failed says why a test binary has ended so, what tells first.
func failed(binary string, err error, said string) error {
	cause := err.Error()
	for line := range strings.Lines(said) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "---") && !strings.HasPrefix(line, "===") && line != "FAIL" {
			cause = line
			break
		}
	}
	return fmt.Errorf("%s: %s\n%w; output:\n%s", filepath.Base(binary), cause, err, said)
}
