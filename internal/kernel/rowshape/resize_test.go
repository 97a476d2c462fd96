package rowshape

import (
	"reflect"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

func TestResizedShrinksOnlyTheRows(t *testing.T) {
	tensor := func(n int) device.Tensor { return device.Tensor{Type: device.F32, Len: int64(n)} }
	ops := func(s Shape) []device.Op {
		n := s.Rows()
		return []device.Op{
			&device.MatMul{A: tensor(n * 3), B: tensor(15), C: tensor(n * 5), M: n, N: 5, K: 3},
			&device.MatMul{A: tensor(n * 3), B: tensor(n * 5), C: tensor(15), M: 3, N: 5, K: n, TransA: true},
			&device.MatMul{A: tensor(n * 2), B: tensor(14), C: tensor(n * 7), M: n, N: 7, K: 2},
			&device.ReduceSum{Srcs: []device.Tensor{tensor(n), tensor(n)}, Dst: tensor(n), N: n},
			&device.ReduceSum{Srcs: []device.Tensor{tensor(n * 2)}, Dst: tensor(n * 2), N: n * 2},
			&device.Attention{Q: tensor(n * 4), Seqs: s.Seqs, SeqLen: s.Len},
		}
	}
	full, short := Shape{2, 8}, Shape{1, 6}
	planned, scratch := ops(full), Scratch{}
	for i, want := range ops(short) {
		if got := Resized(planned[i], full.Rows(), short); !reflect.DeepEqual(got, want) {
			t.Errorf("Resized: got %+v, want %+v", got, want)
		}
		if got := scratch.Resized(planned[i], full.Rows(), short); !reflect.DeepEqual(got, want) {
			t.Errorf("Scratch.Resized: got %+v, want %+v", got, want)
		}
	}
	if !reflect.DeepEqual(planned, ops(full)) {
		t.Error("the planned operations have changed")
	}
}

func TestEveryRowsTagNamesAFieldOfTheExpectedType(t *testing.T) {
	for _, op := range device.Ops() {
		for field := range kindOf(op).typ.Fields() {
			if field.Tag.Get("rows") != "" {
				fieldsOf(kindOf(op)) // it panics otherwise
			}
		}
	}
}
