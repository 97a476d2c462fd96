//go:build sim && cgo && linux

package sim_test

import (
	"encoding/binary"
	"testing"
	"unsafe"

	"github.com/gofsdp/gofsdp/cuda/sim"
)

// Values of cudaDataType and cublasComputeType_t.
const cudaI8, cudaI32, compute32I = 3, 10, 72

// integerProblem describes an integer GEMM with three columns.
type integerProblem struct {
	m, k, ld                    int
	transA, transB              int32
	typ, result, scale, compute int
	epilogue, alignment         uint32
}

var validIntegers = integerProblem{
	m: 4, k: 2048, ld: 2052, transA: 1, typ: cudaI8, result: cudaI32, scale: cudaI32, compute: compute32I, epilogue: 1, alignment: 4,
}

func (r *blasRig) describeIntegers(p integerProblem) *fused {
	x := &fused{
		preference: r.newPreference(),
		Alpha:      unsafe.Pointer(new(int32(1))), Beta: scalar(0), Workspace: r.workspace, Bytes: workspaceSize, Stream: r.stream,
	}
	x.of.Operation = r.operation(p.compute, p.scale)
	set(r, x.of.Operation, opTransA, p.transA)
	set(r, x.of.Operation, opTransB, p.transB)
	set(r, x.of.Operation, opEpilogue, p.epilogue)
	x.of.A, x.of.B = r.layout(p.typ, uint64(p.k), uint64(p.m), int64(p.ld)), r.layout(p.typ, uint64(p.k), 3, int64(p.ld))
	x.of.C = r.layout(p.result, uint64(p.m), 3, 4)
	x.of.D = x.of.C
	prefer(r, x.preference, preferAlignA, p.alignment)
	return x
}

// The sums exceed 2²⁴, so fp32 would round them.
func TestIntegerGEMMIsExact(t *testing.T) {
	r, p := newBLASRig(t, sim.Config{}), validIntegers
	a, b := make([]byte, p.m*p.ld), make([]byte, 3*p.ld)
	for i := range a {
		a[i], b[i%len(b)] = byte(i%7-127), byte(127-i%5)
	}
	x := r.describeIntegers(p)
	defer r.destroyDescriptors(x)
	x.A = r.upload(a)
	x.B = r.upload(b)
	x.C = r.alloc(48)
	x.D = x.C
	r.ok(r.queryHeuristic(x))
	r.ok(r.fuse(x))
	sums := r.download(x.C, 48)
	for i := range 12 {
		var want int32
		for k := range p.k {
			want += int32(int8(a[i%4*p.ld+k])) * int32(int8(b[i/4*p.ld+k]))
		}
		if got := int32(binary.LittleEndian.Uint32(sums[4*i:])); got != want {
			t.Errorf("sum %d is %d, want %d", i, got, want)
		}
	}
	x.A++
	r.wantStatus(r.fuse(x), sim.BLASInvalidValue, "no multiple of the 4 bytes")
	x.Alpha = scalar(1)
	r.wantStatus(r.fuse(x), sim.BLASNotSupported, "as int32")
}

func TestIntegerGEMMEnforcesTensorCoreRules(t *testing.T) {
	r := newBLASRig(t, sim.Config{})
	for _, c := range []struct {
		want   string // empty if the call is valid, but finds no algorithm
		change func(*integerProblem)
	}{
		{"types [3 3 14]", func(p *integerProblem) { p.result = cudaBF16 }},
		{"types [14 14 10]", func(p *integerProblem) { p.typ = cudaBF16 }},
		{"types [3 3 10]", func(p *integerProblem) { p.compute = 68 }},
		{"TN layout", func(p *integerProblem) { p.transA = 0 }},
		{"scale type 0", func(p *integerProblem) { p.scale = cudaF32 }},
		{"TN layout", func(p *integerProblem) { p.transB = 1 }},
		{"epilogue 4", func(p *integerProblem) { p.epilogue = 4 }},
		{"m 2,", func(p *integerProblem) { p.m = 2 }},
		{"k 6 ", func(p *integerProblem) { p.k = 6 }},
		{"dimensions 2050", func(p *integerProblem) { p.ld = 2050 }},
		{"", func(p *integerProblem) { p.alignment = 2 }},
	} {
		p := validIntegers
		c.change(&p)
		x := r.describeIntegers(p)
		r.wantStatus(r.queryHeuristic(x), sim.BLASNotSupported, c.want)
		r.destroyDescriptors(x)
	}
}
