package device

func init() { register(&AttentionBidirectional{}, &AttentionBidirectionalBackward{}) }

// AttentionBidirectional is Attention over one sequence without the causal mask. It has one of two masks:
//
//   - With Length, every row attends to the first Length[0] rows. The other rows are padding, whose keys and
//     values are not read.
//   - With Start and End, row i attends to the rows Start[i] ≤ k < End[i]. These ranges must partition the rows
//     into consecutive windows, which may have any sizes.
type AttentionBidirectional struct {
	Q      Tensor `op:"r"`             // [Rows,Heads,HeadSize]
	K      Tensor `op:"r"`             // as Q
	V      Tensor `op:"r"`             // as Q
	Length Tensor `op:"r"`             // [1] I32: from 1 to Rows; absent with Start
	Start  Tensor `op:"r"`             // [Rows] I32 or absent
	End    Tensor `op:"r"`             // as Start
	Out    Tensor `op:"w"`             // as Q
	LSE    Tensor `op:"w" unread:"ok"` // [Rows,Heads] F32 or absent

	Rows, Heads, HeadSize int
	Window                int // with Start: the rows of the largest window, for Cost. It changes no result.
	Scale                 float32
}

func (o *AttentionBidirectional) mask() keyMask {
	return keyMask{o.Length, o.Start, o.End, o.Rows, o.Window}
}

// Check implements Op.
func (o *AttentionBidirectional) Check() error {
	c := check(o)
	checkHeads(c, o.Rows, o.Heads, o.Heads, o.HeadSize)
	n := o.Rows * o.Heads * o.HeadSize
	c.tensor("Q", o.Q, false, n, F32, BF16, F64)
	c.tensor("K", o.K, false, n, o.Q.Type)
	c.tensor("V", o.V, false, n, o.Q.Type)
	o.mask().check(c)
	c.tensor("Out", o.Out, false, n, o.Q.Type)
	c.tensor("LSE", o.LSE, true, o.Rows*o.Heads, wide(o.Q.Type)...)
	return c.err()
}

// Cost implements Op: two GEMMs, as if there were no padding and all windows were full.
func (o *AttentionBidirectional) Cost() Cost {
	return Cost{4 * o.Q.Len * o.mask().maxKeys(), bytesOf(o.Q, o.K, o.V, o.Out, o.LSE)}
}

// Reference implements Op.
func (o *AttentionBidirectional) Reference() {
	q, k, v := load(o.Q), load(o.K), load(o.V)
	out, lse := make([]float64, len(q)), make([]float64, o.Rows*o.Heads)
	h := heads{o.Heads, o.Heads, o.HeadSize}
	for t := range o.Rows {
		keys := o.mask().keys(o, t)
		for head := range o.Heads {
			lse[t*o.Heads+head] = h.attend(h.query(out, t, head), h.query(q, t, head), k, v, keys, head, float64(o.Scale))
		}
	}
	store(o.Out, out)
	store(o.LSE, lse[:o.LSE.Len])
}

// AttentionBidirectionalBackward is AttentionBackward with the masks of AttentionBidirectional.
// With Length, the padding's DK and DV are zero. Its queries count like all others.
type AttentionBidirectionalBackward struct {
	Q      Tensor `op:"r"` // as in AttentionBidirectional
	K      Tensor `op:"r"`
	V      Tensor `op:"r"`
	Length Tensor `op:"r"`
	Start  Tensor `op:"r"`
	End    Tensor `op:"r"`
	Out    Tensor `op:"r"`
	LSE    Tensor `op:"r"`
	DOut   Tensor `op:"r"`       // as Q
	D      Tensor `op:"scratch"` // [Rows,Heads] F32
	DQ     Tensor `op:"w"`       // as Q
	DK     Tensor `op:"w"`       // as Q
	DV     Tensor `op:"w"`       // as Q

	Rows, Heads, HeadSize, Window int
	Scale                         float32
}

func (o *AttentionBidirectionalBackward) mask() keyMask {
	return keyMask{o.Length, o.Start, o.End, o.Rows, o.Window}
}

// Check implements Op.
func (o *AttentionBidirectionalBackward) Check() error {
	c := check(o)
	checkHeads(c, o.Rows, o.Heads, o.Heads, o.HeadSize)
	n, typ := o.Rows*o.Heads*o.HeadSize, o.Q.Type
	c.tensor("Q", o.Q, false, n, F32, BF16, F64)
	c.tensor("K", o.K, false, n, typ)
	c.tensor("V", o.V, false, n, typ)
	o.mask().check(c)
	c.tensor("Out", o.Out, false, n, typ)
	c.tensor("LSE", o.LSE, false, o.Rows*o.Heads, wide(typ)...)
	c.tensor("DOut", o.DOut, false, n, typ)
	c.tensor("D", o.D, false, o.Rows*o.Heads, wide(typ)...)
	c.tensor("DQ", o.DQ, false, n, typ)
	c.tensor("DK", o.DK, false, n, typ)
	c.tensor("DV", o.DV, false, n, typ)
	return c.err()
}

// Cost implements Op: five GEMMs of the forward pass's size.
func (o *AttentionBidirectionalBackward) Cost() Cost {
	return Cost{10 * o.Q.Len * o.mask().maxKeys(), bytesOf(o.Q, o.K, o.V, o.Out, o.LSE, o.DOut, o.DQ, o.DK, o.DV)}
}

// Reference implements Op.
func (o *AttentionBidirectionalBackward) Reference() {
	unmasked := AttentionBackward{
		Q: o.Q, K: o.K, V: o.V, Out: o.Out, LSE: o.LSE, DOut: o.DOut, D: o.D, DQ: o.DQ, DK: o.DK, DV: o.DV,
		Seqs: 1, SeqLen: o.Rows, Heads: o.Heads, KVHeads: o.Heads, HeadSize: o.HeadSize, Scale: o.Scale,
	}
	unmasked.referenceWithMask(func(t int) []int { return o.mask().keys(o, t) })
}

// keyMask holds the fields that select the keys of bidirectional attention.
type keyMask struct {
	length, start, end Tensor
	rows, window       int
}

func (m keyMask) check(c *checker) {
	if m.start.Absent() && m.end.Absent() {
		c.tensor("Length", m.length, false, 1, I32)
		return
	}
	c.tensor("Start", m.start, false, m.rows, I32)
	c.tensor("End", m.end, false, m.rows, I32)
	c.positive("Window", m.window)
	if !m.length.Absent() {
		c.failf("Length cannot be combined with Start and End")
	}
}

// maxKeys returns an upper bound on the keys of one row.
func (m keyMask) maxKeys() int64 {
	if m.start.Absent() {
		return int64(m.rows)
	}
	return int64(min(m.window, m.rows))
}

// keys returns the rows that row t attends to.
func (m keyMask) keys(op Op, t int) []int {
	if m.start.Absent() {
		length := m.length.I32()[0]
		mustIndex(op, "Length", 0, length, 1, int32(m.rows))
		return rowRange(0, int(length))
	}
	start, end, row := m.start.I32(), m.end.I32(), int32(t)
	if t > 0 && end[t-1] > row { // the previous row's window continues
		mustIndex(op, "Start", t, start[t], start[t-1], start[t-1])
		mustIndex(op, "End", t, end[t], end[t-1], end[t-1])
	} else {
		mustIndex(op, "Start", t, start[t], row, row)
		mustIndex(op, "End", t, end[t], row+1, int32(m.rows))
	}
	return rowRange(int(start[t]), int(end[t]))
}
