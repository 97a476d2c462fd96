// Package opcheck generates random device operations and compares the results of two
// implementations. Outputs are prefilled with NaNs, and every tensor has guard bytes.
//
// It does not import package testing, because the GPU self-test uses it. Tests use it
// through package optest.
package opcheck

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/device"
)

// Memory makes tensors outside of the Go heap, aligned as a device's buffers are. They are
// valid until Free. Copies of a Memory share their tensors.
type Memory struct {
	rng    *rand.Rand
	mapped *mappings
}

type mappings struct {
	mu   sync.Mutex
	list []mapping
}

// mapping is the memory of one tensor, with its guard bytes.
type mapping struct {
	all []byte
	typ device.DType
	n   int
}

// NewMemory returns Memory whose tensors are filled from rng.
func NewMemory(rng *rand.Rand) Memory { return Memory{rng, &mappings{}} }

const margin = 256 // guard bytes before and after a tensor

var guard = bytes.Repeat([]byte{0xa5}, margin)

// Blank returns a tensor of NaNs, or of negative integers. Like make, it panics if the host is
// out of memory.
func (m Memory) Blank(typ device.DType, n int) device.Tensor {
	size := n * int(typ.Size())
	all, err := unix.Mmap(-1, 0, size+2*margin, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		panic(fmt.Sprintf("opcheck: mapping %d bytes: %v", size, err))
	}
	data := all[margin:][:size]
	for n := copy(data, "\xff"); n < size; n *= 2 {
		copy(data[n:], data[:n])
	}
	copy(all, guard)
	copy(all[margin+size:], guard)
	m.mapped.mu.Lock()
	defer m.mapped.mu.Unlock()
	m.mapped.list = append(m.mapped.list, mapping{all, typ, n})
	return device.Tensor{Type: typ, Len: int64(n), Addr: device.Addr(uintptr(unsafe.Pointer(unsafe.SliceData(all)))) + margin}
}

// Free releases all tensors made so far, and reports those whose guard bytes were overwritten.
func (m Memory) Free() (err error) {
	m.mapped.mu.Lock()
	defer m.mapped.mu.Unlock()
	for _, x := range m.mapped.list {
		if !bytes.HasPrefix(x.all, guard) || !bytes.HasSuffix(x.all, guard) {
			err = errors.Join(err, fmt.Errorf("out-of-bounds write next to a tensor of %d × %s", x.n, x.typ))
		}
		err = errors.Join(err, unix.Munmap(x.all))
	}
	m.mapped.list = nil
	return err
}

// Normal returns mean plus normally distributed numbers of the deviation.
func (m Memory) Normal(typ device.DType, n int, mean, deviation float64) device.Tensor {
	return m.Floats(typ, n, func(int) float64 { return mean + deviation*m.rng.NormFloat64() })
}

// Gains returns weights of norms: about 1 or about −1.
func (m Memory) Gains(typ device.DType, n int) device.Tensor {
	return m.Floats(typ, n, func(int) float64 { return (1 + 0.2*m.rng.NormFloat64()) * float64(1-2*m.rng.IntN(2)) })
}

// Floats returns f of each index, rounded to typ.
func (m Memory) Floats(typ device.DType, n int, f func(i int) float64) device.Tensor {
	t := m.Blank(typ, n)
	switch typ { // Set costs more than a random number
	case device.F32:
		for i, xs := 0, t.F32(); i < n; i++ {
			xs[i] = float32(f(i))
		}
	case device.BF16:
		for i, xs := 0, t.BF16(); i < n; i++ {
			xs[i] = device.ToBF16(float32(f(i)))
		}
	default:
		for i := range n {
			Set(t, i, f(i))
		}
	}
	return t
}

// Ints returns f of each index.
func (m Memory) Ints(n int, f func(i int) int) device.Tensor {
	t := m.Blank(device.I32, n)
	for i := range n {
		t.I32()[i] = int32(f(i))
	}
	return t
}

// At returns element i of a tensor of any type.
func At(t device.Tensor, i int) float64 {
	switch t.Type {
	case device.F32:
		return float64(t.F32()[i])
	case device.BF16:
		return float64(device.FromBF16(t.BF16()[i]))
	case device.F64:
		return t.F64()[i]
	case device.I32:
		return float64(t.I32()[i])
	}
	panic(fmt.Sprintf("opcheck: element of %s", t.Type))
}

// Set sets element i of a tensor of any type; bf16 is rounded through
// float32, which is near enough for a test's input.
func Set(t device.Tensor, i int, x float64) {
	switch t.Type {
	case device.F32:
		t.F32()[i] = float32(x)
	case device.BF16:
		t.BF16()[i] = device.ToBF16(float32(x))
	case device.F64:
		t.F64()[i] = x
	case device.I32:
		t.I32()[i] = int32(x)
	default:
		panic(fmt.Sprintf("opcheck: element of %s", t.Type))
	}
}

// Bytes returns a tensor's memory.
func Bytes(t device.Tensor) []byte { return unsafe.Slice((*byte)(t.Pointer()), t.Bytes()) }

// Clone copies an operation with its memory; operands that were one stay one.
func (m Memory) Clone(op device.Op) device.Op {
	c, copies := device.Clone(op), map[device.Addr]device.Addr{}
	for _, o := range device.Operands(c) {
		to, ok := copies[o.T.Addr]
		if !ok {
			t := m.Blank(o.T.Type, int(o.T.Len))
			copy(Bytes(t), Bytes(*o.T))
			to = t.Addr
			copies[o.T.Addr] = to
		}
		o.T.Addr = to
	}
	return c
}
