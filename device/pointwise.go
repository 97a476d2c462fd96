package device

import "math"

func init() { register(&Embed{}, &EmbedBackward{}, &SwiGLU{}, &SwiGLUBackward{}) }

// Embed copies row IDs[t] of Table to row t of Out: an embedding, or any
// gathering of rows.
type Embed struct {
	Table Tensor `op:"r"` // [Vocab,Dim]
	IDs   Tensor `op:"r"` // [Rows] I32: 0 ≤ id < Vocab
	Out   Tensor `op:"w"` // [Rows,Dim]

	Rows, Dim, Vocab int

	// With Sharded, Table holds any number of the flat table's elements from First on, and
	// the others read as zero. The results of all shards then sum to the whole lookup.
	Sharded bool
	First   int
}

// Check implements Op.
func (o *Embed) Check() error {
	c := check(o)
	c.positive("Rows", o.Rows)
	c.positive("Dim", o.Dim)
	c.positive("Vocab", o.Vocab)
	held := o.Vocab * o.Dim
	if o.Sharded {
		held = int(o.Table.Len)
	}
	if o.First < 0 || o.First > 0 && !o.Sharded {
		c.failf("First is %d, want 0, or more with Sharded", o.First)
	}
	c.tensor("Table", o.Table, false, held, F32, BF16, F64)
	c.tensor("IDs", o.IDs, false, o.Rows, I32)
	c.tensor("Out", o.Out, false, o.Rows*o.Dim, o.Table.Type)
	return c.err()
}

// Cost implements Op.
func (o *Embed) Cost() Cost { return Cost{0, 2*o.Out.Bytes() + o.IDs.Bytes()} }

// Reference implements Op. It copies bits.
func (o *Embed) Reference() {
	size := int(o.Table.Type.Size())
	table, out, row := raw(o.Table), raw(o.Out), size*o.Dim
	clear(out)
	for t, id := range o.IDs.I32() {
		mustIndex(o, "IDs", t, id, 0, int32(o.Vocab-1))
		at := int(id)*row - o.First*size
		if from, to := max(at, 0), min(at+row, len(table)); from < to {
			copy(out[t*row+from-at:], table[from:to])
		}
	}
}

// EmbedBackward adds row t of DOut to row IDs[t] of DTable, t in order,
// and rounds a row once at the end. It always accumulates: where nothing was
// written before, Fill comes first.
type EmbedBackward struct {
	DOut   Tensor `op:"r"`  // [Rows,Dim]
	IDs    Tensor `op:"r"`  // [Rows] I32
	DTable Tensor `op:"rw"` // [Vocab,Dim]; the type of DOut, or F32

	Rows, Dim, Vocab int

	// With Sharded, DTable holds any number of the table's rows from FirstRow on, and the rows of
	// DOut with other ids are ignored.
	Sharded  bool
	FirstRow int
}

// Check implements Op.
func (o *EmbedBackward) Check() error {
	c := check(o)
	c.positive("Rows", o.Rows)
	c.positive("Dim", o.Dim)
	c.positive("Vocab", o.Vocab)
	c.tensor("DOut", o.DOut, false, o.Rows*o.Dim, F32, BF16, F64)
	c.tensor("IDs", o.IDs, false, o.Rows, I32)
	held := o.Vocab
	if o.Sharded {
		held = int(o.DTable.Len) / max(o.Dim, 1)
	}
	if o.FirstRow < 0 || o.FirstRow > 0 && !o.Sharded {
		c.failf("FirstRow is %d, want 0, or more with Sharded", o.FirstRow)
	}
	c.tensor("DTable", o.DTable, false, held*o.Dim, o.DOut.Type, F32)
	return c.err()
}

// Cost implements Op. A shard's is that of the whole table, because it may get all rows.
func (o *EmbedBackward) Cost() Cost {
	return Cost{o.DOut.Len, o.DOut.Bytes() + 2*o.DOut.Len*o.DTable.Type.Size() + o.IDs.Bytes()}
}

// Reference implements Op.
func (o *EmbedBackward) Reference() {
	dout, dtable := load(o.DOut), load(o.DTable)
	for t, id := range o.IDs.I32() {
		mustIndex(o, "IDs", t, id, 0, int32(o.Vocab-1))
		at := (int(id) - o.FirstRow) * o.Dim
		for i := 0; i < o.Dim && 0 <= at && at < len(dtable); i++ {
			dtable[at+i] += dout[t*o.Dim+i]
		}
	}
	store(o.DTable, dtable)
}

// SwiGLU computes Out = Gate/(1+e^−Gate) · Up, element by element (Shazeer,
// arXiv 2002.05202).
type SwiGLU struct {
	Gate Tensor `op:"r" rows:"N"`                 // [N]
	Up   Tensor `op:"r" rows:"N"`                 // [N]
	Out  Tensor `op:"w" alias:"Gate,Up" rows:"N"` // [N]; may be Gate or Up

	N       int
	Sigmoid bool // Out = Up/(1+e^−Gate), the plain gated linear unit
}

// Check implements Op.
func (o *SwiGLU) Check() error {
	c := check(o)
	c.positive("N", o.N)
	c.tensor("Gate", o.Gate, false, o.N, F32, BF16, F64)
	c.tensor("Up", o.Up, false, o.N, o.Gate.Type)
	c.tensor("Out", o.Out, false, o.N, o.Gate.Type)
	return c.err()
}

// Cost implements Op.
func (o *SwiGLU) Cost() Cost { return Cost{6 * int64(o.N), bytesOf(o.Gate, o.Up, o.Out)} }

// Reference implements Op.
func (o *SwiGLU) Reference() {
	gate, up := load(o.Gate), load(o.Up)
	for i, g := range gate {
		if o.Sigmoid {
			gate[i] = sigmoid(g) * up[i]
		} else {
			gate[i] = g * sigmoid(g) * up[i]
		}
	}
	store(o.Out, gate)
}

func sigmoid(x float64) float64 { return 1 / (1 + math.Exp(-x)) }

// SwiGLUBackward computes, with σ = 1/(1+e^−Gate):
//
//	DUp = DOut·Gate·σ    DGate = DOut·Up·σ·(1 + Gate·(1−σ))
type SwiGLUBackward struct {
	Gate  Tensor `op:"r" rows:"N"`                   // [N]
	Up    Tensor `op:"r" rows:"N"`                   // [N]
	DOut  Tensor `op:"r" rows:"N"`                   // [N]
	DGate Tensor `op:"w" alias:"Gate,DOut" rows:"N"` // [N]; may be Gate or DOut
	DUp   Tensor `op:"w" alias:"Up" rows:"N"`        // [N]; may be Up

	N       int
	Sigmoid bool // as in SwiGLU: DUp = DOut·σ, and DGate = DOut·Up·σ·(1−σ)
}

// Check implements Op.
func (o *SwiGLUBackward) Check() error {
	c := check(o)
	c.positive("N", o.N)
	c.tensor("Gate", o.Gate, false, o.N, F32, BF16, F64)
	c.tensor("Up", o.Up, false, o.N, o.Gate.Type)
	c.tensor("DOut", o.DOut, false, o.N, o.Gate.Type)
	c.tensor("DGate", o.DGate, false, o.N, o.Gate.Type)
	c.tensor("DUp", o.DUp, false, o.N, o.Gate.Type)
	return c.err()
}

// Cost implements Op.
func (o *SwiGLUBackward) Cost() Cost {
	return Cost{10 * int64(o.N), bytesOf(o.Gate, o.Up, o.DOut, o.DGate, o.DUp)}
}

// Reference implements Op.
func (o *SwiGLUBackward) Reference() {
	gate, up, dout := load(o.Gate), load(o.Up), load(o.DOut)
	dgate, dup := make([]float64, o.N), make([]float64, o.N)
	for i, g := range gate {
		s := sigmoid(g)
		if o.Sigmoid {
			dup[i], dgate[i] = dout[i]*s, dout[i]*up[i]*s*(1-s)
		} else {
			dup[i], dgate[i] = dout[i]*g*s, dout[i]*up[i]*s*(1+g*(1-s))
		}
	}
	store(o.DGate, dgate)
	store(o.DUp, dup)
}
