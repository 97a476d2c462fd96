//go:build cgo && amd64

package cpu

import (
	"slices"
	"testing"
)

// The kernel tests loop over levels(). This test skips every other level, so that CI's audit can name it.
func TestKernelLevel(t *testing.T) {
	for isa := range ISA(len(isaNames)) {
		t.Run(isa.String(), func(t *testing.T) {
			dev, err := New(Options{Threads: 1, ISA: isa.String()})
			if !slices.Contains(levels(), isa) {
				if err == nil {
					t.Fatal("New accepts a level that the kernel tests leave out")
				}
				t.Skip(err)
			}
			if err != nil {
				t.Fatal(err)
			}
			defer dev.Close()
			if got := dev.Info().ISA; got != isa.String() {
				t.Errorf("the device uses %s", got)
			}
		})
	}
}
