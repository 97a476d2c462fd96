package device

import "math"

func init() { register(&CausalConv{}, &CausalConvBackward{}, &CausalConvDecode{}) }

// ConvWidth is the number of rows that a CausalConv reads for each output row.
const ConvWidth = 4

// CausalConv is a depthwise convolution over each row and its three nearest ancestors, followed by SiLU:
//
//	Out[t] = silu(Σ_j Weight[·,3−j]·X[ancestor j of t])    for j from 0 (the row itself) to 3
//
// A missing ancestor counts as zero, so documents that share a sequence do not see each other.
//
// Links describes each sequence as a forest in depth-first order. A row has three entries: its
// parent, its parent's next child, and the slot in which DeltaRule keeps its state if it has
// several children. Rows are indexed within their sequence, and −1 means none.
type CausalConv struct {
	X      Tensor `op:"r" rows:"SeqLen"` // [Seqs·SeqLen,Channels]
	Weight Tensor `op:"r"`               // [Channels,ConvWidth]
	Links  Tensor `op:"r" rows:"SeqLen"` // [Seqs·SeqLen,3] I32
	Out    Tensor `op:"w" rows:"SeqLen"` // as X

	Seqs, SeqLen, Channels int
}

// Check implements Op.
func (o *CausalConv) Check() error {
	c := check(o)
	checkLinks(c, o.Links, o.Seqs, o.SeqLen)
	checkConv(c, o.X, o.Weight, o.Seqs*o.SeqLen, o.Channels)
	c.tensor("Out", o.Out, false, o.Seqs*o.SeqLen*o.Channels, o.X.Type)
	return c.err()
}

func checkConv(c *checker, x, weight Tensor, rows, channels int) {
	c.positive("Channels", channels)
	c.tensor("X", x, false, rows*channels, F32, BF16, F64)
	c.tensor("Weight", weight, false, channels*ConvWidth, x.Type)
}

// Cost implements Op.
func (o *CausalConv) Cost() Cost { return Cost{13 * o.X.Len, bytesOf(o.X, o.Weight, o.Out)} }

// Reference implements Op.
func (o *CausalConv) Reference() {
	out := convolve(load(o.X), load(o.Weight), loadParents(o, o.Links, o.SeqLen, math.MaxInt32))
	for i, y := range out {
		out[i] = y * sigmoid(y)
	}
	store(o.Out, out)
}

// eachTap visits every product of a convolution by the indices of its output, input and weight.
func eachTap(parents []int, channels int, visit func(out, in, weight int)) {
	for t := range parents {
		for j, row := ConvWidth-1, t; j >= 0 && row >= 0; j, row = j-1, parents[row] {
			for c := range channels {
				visit(t*channels+c, row*channels+c, c*ConvWidth+j)
			}
		}
	}
}

// convolve returns the convolution before SiLU.
func convolve(x, weight []float64, parents []int) []float64 {
	y := make([]float64, len(x))
	eachTap(parents, len(weight)/ConvWidth, func(out, in, w int) { y[out] += weight[w] * x[in] })
	return y
}

// CausalConvBackward computes the gradients of CausalConv. It repeats the convolution.
type CausalConvBackward struct {
	X       Tensor `op:"r" rows:"SeqLen"` // as in CausalConv
	Weight  Tensor `op:"r"`
	Links   Tensor `op:"r" rows:"SeqLen"`
	DOut    Tensor `op:"r" rows:"SeqLen"`              // as X
	Scratch Tensor `op:"scratch"`                      // [ScratchLen()] F32
	DX      Tensor `op:"w" alias:"DOut" rows:"SeqLen"` // as X; may be DOut
	DWeight Tensor `op:"acc"`                          // as Weight; the type of X, or F32

	Seqs, SeqLen, Channels int
	Accumulate             bool // add to DWeight
}

// ScratchLen returns the elements of Scratch, which holds the gradient before SiLU, and a part
// of DWeight for every 32 rows.
func (o *CausalConvBackward) ScratchLen() int {
	return o.Seqs * (o.SeqLen + (o.SeqLen+31)/32*ConvWidth) * o.Channels
}

// Check implements Op.
func (o *CausalConvBackward) Check() error {
	c, rows := check(o), o.Seqs*o.SeqLen
	checkLinks(c, o.Links, o.Seqs, o.SeqLen)
	checkConv(c, o.X, o.Weight, rows, o.Channels)
	c.tensor("DOut", o.DOut, false, rows*o.Channels, o.X.Type)
	c.tensor("Scratch", o.Scratch, false, o.ScratchLen(), wide(o.X.Type)...)
	c.tensor("DX", o.DX, false, rows*o.Channels, o.X.Type)
	c.tensor("DWeight", o.DWeight, false, o.Channels*ConvWidth, o.X.Type, F32)
	return c.err()
}

// Cost implements Op.
func (o *CausalConvBackward) Cost() Cost {
	return Cost{32 * o.X.Len, bytesOf(o.X, o.Weight, o.DOut, o.DX, o.DWeight)}
}

// Reference implements Op.
func (o *CausalConvBackward) Reference() {
	x, weight, dy := load(o.X), load(o.Weight), load(o.DOut)
	parents := loadParents(o, o.Links, o.SeqLen, math.MaxInt32)
	for i, y := range convolve(x, weight, parents) {
		s := sigmoid(y)
		dy[i] *= s * (1 + y*(1-s))
	}
	dx, dweight := make([]float64, len(x)), loadAcc(o.DWeight, o.Accumulate)
	eachTap(parents, o.Channels, func(out, in, w int) {
		dx[in] += weight[w] * dy[out]
		dweight[w] += x[in] * dy[out]
	})
	store(o.DX, dx)
	store(o.DWeight, dweight)
}

// CausalConvDecode continues sequences by CausalConv. Row t is position Cached[t] of the
// sequence in slot Slot[t], as in a ragged AttentionDecode. The rows of one slot are adjacent and have
// consecutive positions. At position 0 the state counts as zero. A row at or beyond CacheLen is
// padding: its Out is zero, and it touches no state.
//
// A row whose Draft is not 0 gets its Out as usual, but leaves State unchanged, so that it can be
// rejected. Such rows are the last ones of their slot, and never its first.
type CausalConvDecode struct {
	X      Tensor `op:"r"`  // [Rows,Channels]
	Weight Tensor `op:"r"`  // [Channels,ConvWidth]
	Cached Tensor `op:"r"`  // [Rows] I32
	Slot   Tensor `op:"r"`  // [Rows] I32
	Draft  Tensor `op:"r"`  // [Rows] I32, optional
	State  Tensor `op:"rw"` // [Slots,ConvWidth−1,Channels]: the latest rows of X, oldest first
	Out    Tensor `op:"w"`  // as X

	Rows, Channels, Slots, CacheLen int
}

// Check implements Op.
func (o *CausalConvDecode) Check() error {
	c := check(o)
	checkSlots(c, o.Cached, o.Slot, o.Draft, o.Rows, o.Slots, o.CacheLen)
	checkConv(c, o.X, o.Weight, o.Rows, o.Channels)
	c.tensor("State", o.State, false, o.Slots*(ConvWidth-1)*o.Channels, o.X.Type)
	c.tensor("Out", o.Out, false, o.Rows*o.Channels, o.X.Type)
	return c.err()
}

// Cost implements Op: as if each row had a slot of its own, while there are slots.
func (o *CausalConvDecode) Cost() Cost {
	return Cost{13 * o.X.Len, bytesOf(o.X, o.Weight, o.Out) + 2*min(o.State.Bytes(), (ConvWidth-1)*o.X.Bytes())}
}

// Reference implements Op.
func (o *CausalConvDecode) Reference() {
	x := load(o.X)
	weight := load(o.Weight)
	states := load(o.State)
	n := o.Channels
	out := make([]float64, len(x))
	eachDecoded(o, o.Cached, o.Slot, o.Draft, o.Slots, o.CacheLen, states, func(t int, state []float64) {
		window := append(state[:len(state):len(state)], x[t*n:][:n]...)
		for c := range n {
			y := 0.0
			for j := range ConvWidth {
				y += weight[c*ConvWidth+j] * window[j*n+c]
			}
			out[t*n+c] = y * sigmoid(y)
		}
		copy(state, window[n:])
	})
	store(o.State, states)
	store(o.Out, out)
}
