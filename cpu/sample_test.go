//go:build cgo && (amd64 || arm64)

package cpu

import (
	"errors"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

func TestSampleEdgeCases(t *testing.T) {
	m, pools := optest.NewMemory(t, optest.Rand(t)), pools(t)
	for _, c := range optest.SampleCases(m) {
		for name, k := range pools {
			got := m.Clone(c.Op)
			if err := errors.Join(k.Run(got), c.Check(got)); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		c.Op.Reference()
		if err := c.Check(c.Op); err != nil {
			t.Errorf("reference: %v", err)
		}
	}
}
