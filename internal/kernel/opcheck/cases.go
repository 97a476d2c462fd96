package opcheck

import (
	"fmt"

	"github.com/gofsdp/gofsdp/device"
)

// Case is an operation that is ready to run.
type Case struct {
	Name string // for t.Run: the operation, its sizes and operands
	Op   device.Op
}

// Cases returns some random operations of every kind on tensors of typ (F32,
// BF16 or F64), each with inputs that its Check and its contract allow. What a
// backward needs of its forward comes from the forward's reference.
func (m Memory) Cases(typ device.DType) ([]Case, error) {
	var cases []Case
	for _, b := range caseBuilders {
		for i := range 4 {
			op := b.build(m.generator(typ))
			if err := op.Check(); err != nil {
				return nil, err
			}
			cases = append(cases, Case{fmt.Sprintf("%s/%d", device.Format(op), i), op})
		}
	}
	return cases, nil
}

type generator struct {
	Memory
	typ  device.DType
	stat device.DType // of statistics, tables and scales

	small    bool // generate the shapes of SmallCases
	headSize int  // with small
}

func (m Memory) generator(typ device.DType) generator {
	g := generator{Memory: m, typ: typ, stat: device.F32}
	if typ == device.F64 {
		g.stat = typ
	}
	return g
}

// size returns n, or one of small for SmallCases.
func (g generator) size(n int, small ...int) int {
	if g.small {
		return g.oneOf(small...)
	}
	return n
}

// between returns a number from low to high, both included.
func (g generator) between(low, high int) int { return low + g.rng.IntN(high-low+1) }

func (g generator) coin() bool { return g.rng.IntN(2) == 0 }

func (g generator) oneOf(xs ...int) int { return xs[g.rng.IntN(len(xs))] }

// count returns a number of elements for an operation on a vector.
func (g generator) count() int {
	return g.size(g.oneOf(1, g.between(1, 150), g.between(1000, 1050), g.between(2000, 5000)), smallCount)
}

func (g generator) normal(n int) device.Tensor { return g.Normal(g.typ, n, 0, 1) }

func (g generator) out(n int) device.Tensor { return g.Blank(g.typ, n) }

// acc returns an operand that may be accumulated into, in typ or wider.
func (g generator) acc(n int, accumulate bool) device.Tensor {
	typ := g.typ
	if typ == device.BF16 && g.coin() {
		typ = device.F32
	}
	if accumulate {
		return g.Normal(typ, n, 0, 1)
	}
	return g.Blank(typ, n)
}

// maybe returns one of the tensors: an operand that may be another one.
func (g generator) maybe(ts ...device.Tensor) device.Tensor { return ts[g.rng.IntN(len(ts))] }
