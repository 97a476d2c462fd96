package opcheck

import (
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	register(func(o *device.AttentionBidirectional) contract {
		return bidirectionalContract(o.Q.Type, o.Rows, o.HeadSize, "Out")
	},
		generator.bidirectional)
	register(func(o *device.AttentionBidirectionalBackward) contract {
		return bidirectionalContract(o.Q.Type, o.Rows, o.HeadSize, "DQ", "DK", "DV")
	}, generator.bidirectionalBackward)
	registerLarge(func(v Vectors) device.Op { return largeBidirectional(v) })
	registerLarge(func(v Vectors) device.Op {
		v.N /= 4 // Z holds four results
		f := largeBidirectional(v)
		n, stats := f.Q.Len, f.Rows*f.Heads
		return &device.AttentionBidirectionalBackward{
			Q: f.Q, K: f.K, V: f.V, Length: f.Length, Out: f.Q, LSE: view(v.X, device.F32, stats), DOut: f.Q,
			DQ: f.Out, DK: v.Z.Slice(n, n), DV: v.Z.Slice(2*n, n), D: v.Z.Slice(3*n, int64(stats)),
			Rows: f.Rows, Heads: f.Heads, HeadSize: f.HeadSize, Scale: f.Scale,
		}
	})
}

func largeBidirectional(v Vectors) *device.AttentionBidirectional {
	const headSize = 64
	heads := max(min(v.N/(1024*headSize), 12), 1)
	rows := min(v.N/(heads*headSize), 1024)
	x := view(v.X, device.F32, rows*heads*headSize)
	return &device.AttentionBidirectional{
		Q: x, K: x, V: x, Length: view(v.Y, device.I32, 1), Out: view(v.Z, device.F32, int(x.Len)),
		Rows: rows, Heads: heads, HeadSize: headSize, Scale: 0.125,
	}
}

func bidirectionalContract(typ device.DType, rows, headSize int, rounded ...string) contract {
	// The head size is part of the variant, because it is not the decoder's.
	c := contract{terms: max(rows, headSize), floor: map[string]float64{"LSE": 1}, variant: fmt.Sprint("h", headSize)}
	if typ == device.BF16 {
		c.rounded = rounded
		c.roundingError = probabilityRounding
		c.correlated = headSize
	}
	return c
}

func (g generator) attendBidirectionally() *device.AttentionBidirectional {
	rows, heads, headSize := g.size(g.between(1, 80), smallSeqLen), g.size(g.between(1, 2), 2), g.oneOf(64, 128)
	if g.coin() {
		return g.Bidirectional(g.typ, rows, g.size(g.oneOf(rows, g.between(1, rows)), rows-3), heads, headSize)
	}
	var windows []int
	for rows > 0 {
		size := min(g.between(1, 40), rows)
		windows = append(windows, size)
		rows -= size
	}
	return g.Windowed(g.typ, windows, heads, headSize)
}

func (g generator) bidirectional() device.Op {
	o := g.attendBidirectionally()
	o.LSE = g.maybe(o.LSE, device.Tensor{})
	return o
}

func (g generator) bidirectionalBackward() device.Op {
	return g.BidirectionalBackward(g.attendBidirectionally())
}

// Bidirectional returns a random AttentionBidirectional of the given shape, with Length and LSE.
func (m Memory) Bidirectional(typ device.DType, rows, length, heads, headSize int) *device.AttentionBidirectional {
	g, n := m.generator(typ), rows*heads*headSize
	return &device.AttentionBidirectional{
		Q: g.normal(n), K: g.normal(n), V: g.normal(n), Out: g.out(n), LSE: m.Blank(g.stat, rows*heads),
		Length: m.Ints(1, func(int) int { return length }),
		Rows:   rows, Heads: heads, HeadSize: headSize, Scale: float32(1 / math.Sqrt(float64(headSize))),
	}
}

// Windowed is Bidirectional with windows of the given sizes instead of Length.
func (m Memory) Windowed(typ device.DType, windows []int, heads, headSize int) *device.AttentionBidirectional {
	var start, end []int
	for _, size := range windows {
		first := len(start)
		for range size {
			start, end = append(start, first), append(end, first+size)
		}
	}
	o := m.Bidirectional(typ, len(start), 0, heads, headSize)
	o.Length, o.Window = device.Tensor{}, slices.Max(windows)
	o.Start = m.Ints(o.Rows, func(i int) int { return start[i] })
	o.End = m.Ints(o.Rows, func(i int) int { return end[i] })
	return o
}

// BidirectionalBackward runs the reference on a copy of f, and returns the backward pass for a random DOut.
func (m Memory) BidirectionalBackward(f *device.AttentionBidirectional) *device.AttentionBidirectionalBackward {
	f = m.Clone(f).(*device.AttentionBidirectional)
	f.Reference()
	return m.BackwardAfter(f)
}

// BackwardAfter returns a backward pass that shares f's operands, and so must run after f.
func (m Memory) BackwardAfter(f *device.AttentionBidirectional) *device.AttentionBidirectionalBackward {
	g, n := m.generator(f.Q.Type), int(f.Q.Len)
	return &device.AttentionBidirectionalBackward{
		Q: f.Q, K: f.K, V: f.V, Length: f.Length, Start: f.Start, End: f.End, Out: f.Out, LSE: f.LSE, DOut: g.normal(n),
		D: m.Blank(g.stat, int(f.LSE.Len)), DQ: g.out(n), DK: g.out(n), DV: g.out(n),
		Rows: f.Rows, Heads: f.Heads, HeadSize: f.HeadSize, Window: f.Window, Scale: f.Scale,
	}
}

// fullMaskIndex returns element i of Length, Start or End, for full windows and no padding.
func fullMaskIndex(operand string, i, rows, window int) int32 {
	switch operand {
	case "Start":
		return int32(i / window * window)
	case "End":
		return int32(min((i/window+1)*window, rows))
	}
	return int32(rows)
}
