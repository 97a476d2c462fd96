// Package optest is package opcheck for tests: tensors last until the test ends, when their
// guard bytes are checked.
package optest

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// The types of package opcheck.
type (
	Bounds = opcheck.Bounds
	Case   = opcheck.Case
	Memory = opcheck.Memory
)

// The functions of package opcheck.
var (
	At           = opcheck.At
	Bytes        = opcheck.Bytes
	Compare      = opcheck.Compare
	Set          = opcheck.Set
	SharedPrefix = opcheck.SharedPrefix
	Tolerance    = opcheck.Tolerance
)

// Rand returns random numbers of the test's seed.
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(testtier.Seed(t), 0))
}

// NewMemory returns Memory whose tensors are filled from rng and last until t ends.
func NewMemory(t testing.TB, rng *rand.Rand) Memory {
	m := opcheck.NewMemory(rng)
	t.Cleanup(func() {
		if err := m.Free(); err != nil {
			t.Errorf("optest: %v", err)
		}
	})
	return m
}

// Cases returns random operations of every kind on tensors of typ; see opcheck.Memory.Cases.
func Cases(t testing.TB, rng *rand.Rand, typ device.DType) []Case {
	t.Helper()
	cases, err := NewMemory(t, rng).Cases(typ)
	if err != nil {
		t.Fatalf("optest: %v", err)
	}
	return cases
}

// KeepsPoison requires that what is not finite in want is not finite in got.
func KeepsPoison(got, want device.Op) error {
	wanted := device.Operands(want)
	for i, g := range device.Operands(got) {
		if g.Scratch || !g.T.Type.Float() {
			continue
		}
		if g.T.Type == wanted[i].T.Type && bytes.Equal(Bytes(*g.T), Bytes(*wanted[i].T)) { // as inputs are
			continue
		}
		for j := range int(g.T.Len) {
			if x, w := At(*g.T, j), At(*wanted[i].T, j); w-w != 0 && x-x == 0 {
				return fmt.Errorf("%s[%d] is %v, want %v", g.Name, j, x, w)
			}
		}
	}
	return nil
}
