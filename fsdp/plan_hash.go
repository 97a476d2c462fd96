package fsdp

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math"
	"reflect"
	"slices"
	"strconv"
)

// Hash returns a fingerprint that is equal on ranks whose plans are compatible. It covers the model
// and every operation of rank 0's plan, with all sizes and constants. It is below 2⁵³, so that a
// float64 holds it exactly.
func (p *Plan) Hash() (uint64, error) {
	zero := p
	if p.Rank != 0 {
		o := p.Options
		o.Rank = 0
		var err error
		if zero, err = emitPlan(o, complete); err != nil {
			return 0, err
		}
		zero.placeBuffers() // rank 0 orders and verifies its plan itself
	}
	h := fnv.New64a()
	// The settings for the rotary tables and for weight initialization appear in no operation, so hash
	// the model configuration too.
	shape, scaling := zero.Model, zero.Model.RopeScaling
	shape.RopeScaling = nil // %+v would print the pointer's address
	fmt.Fprintf(h, "%+v %+v\n", shape, scaling)
	if zero.usesRing() { // rank 0 has no operations of the other stages' blocks
		o := zero.Options
		o.Model, o.Adapter = shape, nil
		o.Parts = nil
		fmt.Fprintf(h, "%+v %+v %+v\n", o, zero.Adapter, zero.Parts)
	}
	var encoded []byte
	for _, prog := range zero.Programs() {
		fmt.Fprintln(h, prog.Name)
		for i := range prog.Steps {
			encoded = appendStep(encoded[:0], &prog.Steps[i])
			h.Write(encoded)
		}
	}
	for _, b := range zero.Buffers {
		h.Write(binary.LittleEndian.AppendUint64(nil, uint64(b.span().from)))
	}
	return h.Sum64() >> 11, nil
}

// appendStep appends an unambiguous encoding of a step's operation and place. It is much faster than formatting with %+v.
func appendStep(b []byte, s *Step) []byte {
	b = binary.AppendVarint(b, int64(s.Unit))
	b = binary.AppendVarint(b, int64(s.Axis))
	b = appendString(b, s.Cut)
	op := reflect.ValueOf(s.Op).Elem()
	return appendValue(appendString(b, op.Type().String()), op)
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// appendValue encodes an operation's struct or one of its fields.
func appendValue(b []byte, v reflect.Value) []byte {
	switch {
	case v.CanInt():
		return binary.AppendVarint(b, v.Int())
	case v.CanUint():
		return binary.AppendUvarint(b, v.Uint())
	case v.CanFloat():
		return binary.AppendUvarint(b, math.Float64bits(v.Float()))
	case v.Kind() == reflect.Bool:
		return strconv.AppendBool(b, v.Bool())
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			b = appendValue(b, v.Field(i))
		}
		return b
	case v.Kind() == reflect.Slice:
		b = binary.AppendUvarint(b, uint64(v.Len()))
		for i := range v.Len() {
			b = appendValue(b, v.Index(i))
		}
		return b
	}
	return appendString(b, fmt.Sprint(v))
}

// compare checks, before the first step, that all ranks have the same plan hash.
func (e *Engine) compare() error {
	n := e.Plan.Mesh.Size()
	mine, err := e.Plan.Hash()
	if err != nil {
		return err
	}
	if _, err := e.Total(float64(mine)); err != nil {
		return err
	}
	hashes := e.mail(e.Plan.agreed).F64()[n : 2*n]
	count := map[float64]int{}
	for _, h := range hashes {
		count[h]++
	}
	if len(count) == 1 {
		return nil
	}
	// Report the ranks that differ from the most common hash.
	majority := slices.MaxFunc(hashes, func(a, b float64) int { return count[a] - count[b] })
	var others []int
	for r, h := range hashes {
		if h != majority {
			others = append(others, r)
		}
	}
	return fmt.Errorf("fsdp: the plans of ranks %v differ from the others; all ranks must use the same configuration and gofsdp binary", others)
}
