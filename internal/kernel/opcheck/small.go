package opcheck

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/device"
)

// The sizes of SmallCases.
const (
	smallRows   = 9
	smallWidth  = 96   // a multiple of 16 bytes, as in models, so that kernels use vector loads
	smallCount  = 2100 // more than one thread block, with a partial last one
	smallSeqLen = 72   // more than one tile of 64 keys
)

// maxDraws is how often SmallCases calls a builder. The rarest variant is 1 of 48 draws.
const maxDraws = 800

// variant describes what selects op's kernels and their branches: its kind, its flags, and the
// types of the operands that are present. Sizes are not part of it.
func variant(op device.Op) string {
	words, c := []string{device.Name(op)}, contractOf(op)
	if c.untyped {
		return words[0]
	}
	if c.variant != "" {
		words = append(words, c.variant)
	}
	for field, value := range reflect.ValueOf(op).Elem().Fields() {
		if value.Kind() == reflect.Bool && value.Bool() {
			words = append(words, field.Name)
		}
	}
	for _, o := range device.Operands(op) {
		words = append(words, fmt.Sprintf("%s:%s", o.Name, o.T.Type))
	}
	return strings.Join(words, " ")
}

// SmallCases returns one small random case for each variant among ops, whose operands need no
// memory. A variant is a kind of operation with its flags and operand types, and is the case's
// Name. missing lists the variants that no generator produces.
func (m Memory) SmallCases(ops []device.Op, headSize int) (cases []Case, missing []string, err error) {
	wanted := map[string]reflect.Type{} // the kind of each variant
	for _, op := range ops {
		wanted[variant(op)] = reflect.TypeOf(op)
	}
	scratch := NewMemory(rand.New(rand.NewPCG(m.rng.Uint64(), 0)))
	for draw := 0; draw < maxDraws && len(wanted) > 0; draw++ {
		for _, typ := range []device.DType{device.BF16, device.F32} {
			g := scratch.generator(typ)
			g.small, g.headSize = true, headSize
			for _, b := range caseBuilders {
				if !slices.Contains(slices.Collect(maps.Values(wanted)), b.kind) {
					continue
				}
				op := b.build(g)
				if name := variant(op); wanted[name] != nil {
					cases = append(cases, Case{name, m.Clone(op)})
					delete(wanted, name)
				}
			}
		}
		err = errors.Join(err, scratch.Free())
	}
	return cases, slices.Sorted(maps.Keys(wanted)), err
}
