//go:build sim && cgo && linux

package sim

import (
	"fmt"
	"unsafe"

	host "github.com/gofsdp/gofsdp/device"
)

// matrix is a column-major GEMM operand with leading dimension ld.
type matrix struct {
	name           string
	addr           uint64
	typ            host.DType
	rows, cols, ld int
}

// offset is the distance of column j from the first one, in bytes.
func (x *matrix) offset(j int) uint64 {
	return uint64(min(j*x.ld, 1<<56)) * uint64(x.typ.Size())
}

// height is the size of a column, in bytes.
func (x *matrix) height() uint64 { return uint64(x.rows) * uint64(x.typ.Size()) }

// end returns the address just past the last column.
func (x *matrix) end() uint64 { return x.addr + x.offset(x.cols-1) + x.height() }

// resolve returns the memory from a matrix's first element to its last. As in a kernel, memory that is out
// of bounds or freed is an illegal address.
func (v memory) resolve(x *matrix) (span, error) {
	if size := uint64(x.typ.Size()); x.addr%size != 0 {
		return span{}, refuse(MisalignedAddress, "%s at %#x, which is no multiple of the %d bytes of an element", x.name, x.addr, size)
	}
	s, err := v.span(x.addr, x.end()-x.addr)
	if err != nil {
		return span{}, refuse(IllegalAddress, "%s, %d × %d elements of %v at %#x with a leading dimension of %d: %v", x.name, x.rows, x.cols, x.typ, x.addr, x.ld, err)
	}
	return s, nil
}

// span returns n bytes within one allocation that the context's kernels can access.
func (v memory) span(addr, n uint64) (span, error) {
	if _, err := v.Find(addr); err != nil {
		return span{}, err
	}
	return v.m.span(addr, n)
}

// column returns column j of the matrix, whose memory is s.
func (x *matrix) column(s span, j int) span {
	return span{s.allocation, s.off + x.offset(j), x.height()}
}

// checkInitialized rejects a matrix with uninitialized elements. Padding between columns is ignored.
func (x *matrix) checkInitialized(s span) error {
	if x.ld == x.rows && s.unwritten() < 0 {
		return nil
	}
	for j := range x.cols {
		if at := x.column(s, j).unwritten(); at >= 0 {
			i := (uint64(at) - s.off - x.offset(j)) / uint64(x.typ.Size())
			return fmt.Errorf("%s[%d,%d], at byte %d of %v, is read and nobody has written it", x.name, i, j, at, s.allocation)
		}
	}
	return nil
}

// checkNoOverlap rejects an output that overlaps the GEMM's inputs, and operands that overlap the
// workspace.
func checkNoOverlap(c *matrix, reads []*matrix, workspace *span) error {
	for _, x := range reads {
		if c.overlaps(x) {
			return fmt.Errorf("the result C at %#x and %s at %#x share bytes", c.addr, x.name, x.addr)
		}
	}
	if workspace == nil {
		return nil
	}
	w := &matrix{"the workspace", workspace.Base + workspace.off, host.F32, int(workspace.n / 4), 1, int(workspace.n / 4)}
	for _, x := range append(reads, c) {
		if w.overlaps(x) {
			return fmt.Errorf("%s at %#x is in the workspace of %d bytes at %#x", x.name, x.addr, workspace.n, w.addr)
		}
	}
	return nil
}

// overlaps reports whether two matrices share any bytes. Interleaved columns do not count as overlap.
func (x *matrix) overlaps(y *matrix) bool {
	if x.end() <= y.addr || y.end() <= x.addr {
		return false
	}
	for i, j := 0, 0; i < x.cols && j < y.cols; {
		a, b := x.addr+x.offset(i), y.addr+y.offset(j)
		switch {
		case a+x.height() <= b:
			i++
		case b+y.height() <= a:
			j++
		default:
			return true
		}
	}
	return false
}

// load returns the elements as densely packed column-major fp32, reusing to if it is large enough.
func (x *matrix) load(to []float32, s span) []float32 {
	to = sized(to, x.rows*x.cols)
	for j := range x.cols {
		column, own := x.column(s, j), to[j*x.rows:][:x.rows]
		if x.typ == host.BF16 {
			for i, b := range elements[uint16](column) {
				own[i] = host.FromBF16(b)
			}
		} else {
			copy(own, elements[float32](column))
		}
	}
	return to
}

// elements returns a column's elements without copying. Addresses were already checked for alignment, and
// the backing host memory has the same alignment.
func elements[E int8 | int32 | uint16 | float32](s span) []E {
	var e E
	return unsafe.Slice((*E)(unsafe.Pointer(&s.Bytes[s.off])), s.n/uint64(unsafe.Sizeof(e)))
}

// sized returns a slice of n floats, reusing old if it is large enough.
func sized(old []float32, n int) []float32 {
	if n <= cap(old) {
		return old[:n]
	}
	return make([]float32, n)
}

// transposed converts a column-major rows × cols matrix to row-major order.
func transposed(x []float32, cols, rows int) []float32 {
	y := make([]float32, len(x))
	for j := range cols {
		for i := range rows {
			y[i*cols+j] = x[j*rows+i]
		}
	}
	return y
}

// tensor wraps a slice as a host tensor. The caller must keep the slice alive while the tensor is in use.
func tensor(x []float32) host.Tensor {
	return host.Tensor{Type: host.F32, Len: int64(len(x)), Addr: host.Addr(uintptr(unsafe.Pointer(&x[0])))}
}
