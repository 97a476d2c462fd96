package ptx

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// random returns a random number generator. A failing test logs the command that reproduces its seed.
func random(t *testing.T) *rand.Rand {
	t.Helper()
	seed := testtier.Seed(t)
	return rand.New(rand.NewPCG(seed, 0))
}

// Base addresses of the input and output regions.
const (
	inBase  = 1 << 20
	outBase = 1 << 24
)

// module wraps body in a kernel k(in, out) that declares registers of all classes. If before is one line,
// the body begins on line 19.
func module(before, body string) string {
	return `.version 8.2
.target sm_80
.address_size 64
` + before + `
.visible .entry k(
.param .u64 in,
.param .u64 out)
{
.reg .pred %p<20>;
.reg .b16 %h<20>;
.reg .b32 %r<40>;
.reg .f32 %f<20>;
.reg .b64 %rd<20>;
.reg .f64 %fd<20>;
ld.param.u64 %rd1, [in];
ld.param.u64 %rd2, [out];
mov.u32 %r1, %tid.x;
` + body + `
ret;
}
`
}

// kernel parses body as a kernel.
func kernel(t testing.TB, before, body string) *Kernel {
	t.Helper()
	m, err := Parse("test.ptx", module(before, body))
	if err != nil {
		t.Fatal(err)
	}
	return m.Kernels["k"]
}

// launch runs k on the input in and returns its n bytes of output.
func launch(k *Kernel, l Launch, in []byte, n int) ([]byte, error) {
	if l.Grid == ([3]uint32{}) {
		l.Grid = [3]uint32{1, 1, 1}
	}
	if l.Block == ([3]uint32{}) {
		l.Block = [3]uint32{32, 1, 1}
	}
	l.Args = binary.LittleEndian.AppendUint64(nil, inBase)
	l.Args = binary.LittleEndian.AppendUint64(l.Args, outBase)
	out := &Region{Base: outBase, Bytes: make([]byte, n), Written: NewWritten(n + 64), Name: "out"}
	err := k.Run(l, heap{
		Regions: Regions{{Base: inBase, Bytes: in, Name: "in"}, out},
		freed:   &Region{Base: outBase << 4, Bytes: make([]byte, 4096), Name: "old"},
	})
	return out.Bytes, err
}

// heap is a Memory with one freed allocation.
type heap struct {
	Regions
	freed *Region
}

func (h heap) Find(addr uint64) (*Region, error) {
	if addr-h.freed.Base < uint64(len(h.freed.Bytes)) {
		return nil, fmt.Errorf("%s was freed", h.freed.Name)
	}
	return h.Regions.Find(addr)
}

// words encodes 32-bit values in little-endian order.
func words(v ...uint32) []byte {
	var b []byte
	for _, x := range v {
		b = binary.LittleEndian.AppendUint32(b, x)
	}
	return b
}

// word returns the ith 32-bit value of b.
func word(b []byte, i int) uint32 { return binary.LittleEndian.Uint32(b[4*i:]) }

// mustFail returns the fault of a launch.
func mustFail(t *testing.T, err error) *Fault {
	t.Helper()
	var f *Fault
	if !errors.As(err, &f) {
		t.Fatalf("no fault, but %v", err)
	}
	return f
}

// perThread runs a kernel body that leaves a 32-bit result in %r9, and returns each thread's result.
func perThread(t *testing.T, body string, l Launch) []uint32 {
	t.Helper()
	k := kernel(t, "", body+`
mul.wide.u32 %rd9, %r1, 4;
add.s64 %rd9, %rd9, %rd2;
st.global.u32 [%rd9], %r9;`)
	n := 32
	if l.Block[0] > 0 {
		n = int(l.Block[0])
	}
	out, err := launch(k, l, make([]byte, 4096), 4*n)
	if err != nil {
		t.Fatal(err)
	}
	r := make([]uint32, n)
	for i := range r {
		r[i] = word(out, i)
	}
	return r
}
