package opcheck

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/kernelchoice"
)

func init() {
	register(func(o *device.Route) contract { return contract{terms: o.Experts} }, generator.route)
	register(func(o *device.RouteBackward) contract {
		return contract{terms: o.Experts, floor: map[string]float64{"DLogits": 1}} // dp and its mean cancel
	}, generator.routeBackward)
	register(func(o *device.CombineRows) contract { return contract{terms: o.Count} }, generator.combineRows)
	register(groupedMatMulContract, generator.groupedMatMul, generator.alignedNF4MatMul)
	register(func(*device.ExpertSwiGLU) contract { return contract{terms: 1} }, generator.expertSwiGLU)
	register(func(o *device.ExpertSwiGLUBackward) contract { return contract{terms: o.Dim} }, generator.expertSwiGLUBackward)
}

func groupedMatMulContract(o *device.GroupedMatMul) contract {
	if kernelchoice.AlignedNF4(o) {
		return contract{terms: o.K, variant: "aligned"}
	}
	return contract{terms: o.K}
}

// Route returns the routing of logits, [rows,experts], with blank outputs.
func (m Memory) Route(logits device.Tensor, experts, count int, normalize bool) *device.Route {
	rows := int(logits.Len) / experts
	ints := func() device.Tensor { return m.Blank(device.I32, rows*count) }
	return &device.Route{
		Logits: logits, Chosen: ints(), Slot: ints(), Source: ints(),
		Weights: m.Blank(logits.Type, rows*count), Offsets: m.Blank(device.I32, experts+1),
		Rows: rows, Experts: experts, Count: count, Normalize: normalize,
	}
}

// routing has logits on a grid, so that they tie or else have a gap that no rounding closes.
func (g generator) routing() *device.Route {
	rows, experts := g.size(g.between(1, 70), smallRows), g.size(g.oneOf(1, g.between(2, 20), g.between(33, 70)), 40)
	grid := float64(g.oneOf(1, 64))
	logits := g.Floats(g.stat, rows*experts, func(int) float64 { return math.Round(2*grid*g.rng.NormFloat64()) / grid })
	return g.Route(logits, experts, g.size(g.between(1, min(experts, 10)), 4), g.coin())
}

func (g generator) route() device.Op {
	o := g.routing()
	if g.coin() {
		o.Counted, o.Load = g.Ints(o.Rows, func(int) int { return g.between(-1, 1) }), g.Blank(device.I32, o.Experts)
	}
	return o
}

func (g generator) routeBackward() device.Op {
	f := g.routing()
	f.Reference()
	return &device.RouteBackward{
		Logits: f.Logits, Chosen: f.Chosen, Slot: f.Slot,
		DWeights: g.Normal(g.stat, f.Rows*f.Count, 0, 1), DLogits: g.out(f.Rows * f.Experts),
		Rows: f.Rows, Experts: f.Experts, Count: f.Count, Normalize: f.Normalize,
	}
}

// expertRows returns a shape that is cheap even with several choices per row.
func (g generator) expertRows() (rows, dim int) {
	return g.size(g.between(1, 20), smallRows), g.size(g.oneOf(1, g.between(1, 150), 8*g.between(1, 70)), smallWidth)
}

func (g generator) combineRows() device.Op {
	o := &device.CombineRows{Count: g.size(g.between(1, 9), 4), Accumulate: g.coin()}
	o.Rows, o.Dim = g.expertRows()
	slots := g.rng.Perm(o.Rows * o.Count)
	o.Src = g.normal(len(slots) * o.Dim)
	o.Slot = g.Ints(len(slots), func(i int) int { return slots[i] })
	o.Dst = g.out(o.Rows * o.Dim)
	if o.Accumulate {
		o.Dst = g.normal(o.Rows * o.Dim)
	}
	return o
}

// GroupedMatMul completes o, which has only its flags set, for experts with the given numbers of
// rows. Their matrices are n × k or k × n.
func (m Memory) GroupedMatMul(o device.GroupedMatMul, typ device.DType, rows []int, n, k int, nf4 bool) *device.GroupedMatMul {
	total := 0
	o.Offsets = m.Ints(len(rows)+1, func(g int) int {
		if g > 0 {
			total += rows[g-1]
		}
		return total
	})
	o.M = total
	o.N = n
	o.K = k
	o.Groups = len(rows)
	o.A = m.Normal(typ, total*k, 0, 1)
	results := total * n
	switch {
	case o.TransA:
		o.M = k
		o.K = total
		o.B = m.Normal(typ, total*n, 0, 1)
		results = o.Groups * k * n
		if typ == device.BF16 {
			typ = device.F32
		}
	case nf4:
		q := m.NF4(typ, o.Groups*k*n)
		o.B, o.Absmax = q.Codes, q.Absmax
	default:
		o.B = m.Normal(typ, o.Groups*k*n, 0, 1)
	}
	o.C = m.Blank(typ, results)
	if o.Accumulate {
		o.C = m.Normal(typ, results, 0, 1)
	}
	return &o
}

// groupedMatMul has experts without rows, and at times all rows on one.
func (g generator) groupedMatMul() device.Op {
	rows := make([]int, g.size(g.between(1, 5), 3))
	for i := range rows {
		rows[i] = g.size(g.oneOf(0, 0, 1, g.between(2, 40)), 0, smallRows)
	}
	if slices.Max(rows) == 0 {
		rows[g.rng.IntN(len(rows))] = g.size(g.between(1, 70), smallRows)
	}
	width := func() int { return g.size(g.oneOf(g.between(1, 4), g.between(5, 70), 8*g.between(1, 9)), 40) }
	form := g.rng.IntN(5)
	flags := device.GroupedMatMul{TransA: form == 0, TransB: form%2 == 1, Accumulate: g.coin()}
	return g.GroupedMatMul(flags, g.typ, rows, width(), width(), form > 2)
}

// alignedNF4MatMul has sides that are multiples of the quantization block, as in models.
func (g generator) alignedNF4MatMul() device.Op {
	rows := []int{g.size(g.between(0, 3), 0), g.size(g.between(1, 40), 17)}
	flags := device.GroupedMatMul{TransB: g.coin(), Accumulate: g.coin()}
	return g.GroupedMatMul(flags, g.typ, rows, g.size(g.oneOf(64, 128), 64), g.size(g.oneOf(64, 192), 128), true)
}

func (g generator) expertSwiGLU() device.Op {
	rows, dim := g.expertRows()
	return &device.ExpertSwiGLU{
		GateUp: g.Normal(g.typ, 2*rows*dim, 0, 3), Weights: g.Normal(g.stat, rows, 0, 2),
		Out: g.out(rows * dim), Rows: rows, Dim: dim, Sigmoid: g.coin(),
	}
}

func (g generator) expertSwiGLUBackward() device.Op {
	f := g.expertSwiGLU().(*device.ExpertSwiGLU)
	return &device.ExpertSwiGLUBackward{
		GateUp: f.GateUp, Weights: f.Weights, DOut: g.normal(f.Rows * f.Dim),
		DGateUp: g.maybe(f.GateUp, g.out(2*f.Rows*f.Dim)), DWeights: g.Blank(g.stat, f.Rows), Rows: f.Rows, Dim: f.Dim, Sigmoid: f.Sigmoid,
	}
}

// BalancedIndex returns element i of an index operand that a Route has written, for a routing
// with equal loads. Benchmarks need it to repeat an operation after its step has reused that memory.
// For an image's mask, it returns the one without padding.
func BalancedIndex(op device.Op, operand string, i int) int32 {
	switch o := op.(type) {
	case *device.GroupedMatMul:
		if o.TransA {
			return int32(i * o.K / o.Groups)
		}
		return int32(i * o.M / o.Groups)
	case *device.GatherRows:
		return int32(i % o.SrcRows)
	case *device.CombineRows:
		return int32(i%o.Count*o.Rows + i/o.Count)
	case *device.RouteBackward:
		if operand == "Chosen" {
			return int32(i % o.Experts)
		}
	case *device.AttentionBidirectional:
		return fullMaskIndex(operand, i, o.Rows, o.Window)
	case *device.AttentionBidirectionalBackward:
		return fullMaskIndex(operand, i, o.Rows, o.Window)
	}
	return int32(i)
}
