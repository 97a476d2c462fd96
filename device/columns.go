package device

func init() { register(&SplitColumns{}, &JoinColumns{}, &ResizeRows{}) }

// SplitColumns copies the first half of each row of Src to Left, and the second half to Right.
type SplitColumns struct {
	Src   Tensor `op:"r" rows:"Rows"` // [Rows,2,Dim]
	Left  Tensor `op:"w" rows:"Rows"` // [Rows,Dim]
	Right Tensor `op:"w" rows:"Rows"` // [Rows,Dim]

	Rows, Dim int
}

// Check implements Op.
func (o *SplitColumns) Check() error {
	return checkColumns(o, "Src", o.Src, o.Left, o.Right, o.Rows, o.Dim)
}

// Cost implements Op.
func (o *SplitColumns) Cost() Cost { return Cost{0, 2 * o.Src.Bytes()} }

// Reference implements Op. It copies bits.
func (o *SplitColumns) Reference() {
	for t := range o.Rows {
		copy(rawRow(o.Left, t, o.Dim), rawRow(o.Src, 2*t, o.Dim))
		copy(rawRow(o.Right, t, o.Dim), rawRow(o.Src, 2*t+1, o.Dim))
	}
}

// JoinColumns is the inverse of SplitColumns.
type JoinColumns struct {
	Left  Tensor `op:"r" rows:"Rows"` // [Rows,Dim]
	Right Tensor `op:"r" rows:"Rows"` // [Rows,Dim]
	Dst   Tensor `op:"w" rows:"Rows"` // [Rows,2,Dim]

	Rows, Dim int
}

// Check implements Op.
func (o *JoinColumns) Check() error {
	return checkColumns(o, "Dst", o.Dst, o.Left, o.Right, o.Rows, o.Dim)
}

// Cost implements Op.
func (o *JoinColumns) Cost() Cost { return Cost{0, 2 * o.Dst.Bytes()} }

// Reference implements Op. It copies bits.
func (o *JoinColumns) Reference() {
	for t := range o.Rows {
		copy(rawRow(o.Dst, 2*t, o.Dim), rawRow(o.Left, t, o.Dim))
		copy(rawRow(o.Dst, 2*t+1, o.Dim), rawRow(o.Right, t, o.Dim))
	}
}

func checkColumns(op Op, name string, joined, left, right Tensor, rows, dim int) error {
	c := check(op)
	c.positive("Rows", rows)
	c.positive("Dim", dim)
	c.tensor(name, joined, false, 2*rows*dim, F32, BF16, F64)
	c.tensor("Left", left, false, rows*dim, joined.Type)
	c.tensor("Right", right, false, rows*dim, joined.Type)
	return c.err()
}

// ResizeRows copies each row of Src to Dst, truncated or padded with zeros.
type ResizeRows struct {
	Src Tensor `op:"r"` // [Rows,SrcDim]
	Dst Tensor `op:"w"` // [Rows,DstDim]

	Rows, SrcDim, DstDim int
}

// Check implements Op.
func (o *ResizeRows) Check() error {
	c := check(o)
	c.positive("Rows", o.Rows)
	c.positive("SrcDim", o.SrcDim)
	c.positive("DstDim", o.DstDim)
	c.tensor("Src", o.Src, false, o.Rows*o.SrcDim, F32, BF16, F64)
	c.tensor("Dst", o.Dst, false, o.Rows*o.DstDim, o.Src.Type)
	return c.err()
}

// Cost implements Op. Truncated columns are not read.
func (o *ResizeRows) Cost() Cost { return Cost{0, min(o.Src.Bytes(), o.Dst.Bytes()) + o.Dst.Bytes()} }

// Reference implements Op. It copies bits.
func (o *ResizeRows) Reference() {
	for t := range o.Rows {
		row := rawRow(o.Dst, t, o.DstDim)
		copied := copy(row, rawRow(o.Src, t, o.SrcDim))
		clear(row[copied:])
	}
}
