package device

import "math"

// The norms and activations of a vision encoder.
func init() { register(&AddLayerNorm{}, &AddLayerNormBackward{}, &GELU{}, &GELUBackward{}) }

// AddLayerNorm computes, for each row of Dim elements, Sum = Residual + X and
// Out = (Sum − mean)/√(variance + Eps) · Weight + Bias (Ba et al., arXiv 1607.06450).
// Without X there is no Sum, and Residual is normalized. The residual stream is fp32
// also beside bf16 operands, because a vision encoder's activations reach thousands.
type AddLayerNorm struct {
	Residual Tensor `op:"r"`                              // [Rows,Dim] F32
	X        Tensor `op:"r"`                              // [Rows,Dim] or absent; the type of Out
	Weight   Tensor `op:"r"`                              // [Dim]; the type of Out
	Bias     Tensor `op:"r"`                              // as Weight; absent with RMS
	Sum      Tensor `op:"w" unread:"ok" alias:"Residual"` // as Residual, with X; may be Residual
	Out      Tensor `op:"w"`                              // [Rows,Dim]

	Rows, Dim int
	Eps       float32
	RMS       bool // RMSNorm: the mean is taken to be zero, and there is no Bias
}

// Check implements Op.
func (o *AddLayerNorm) Check() error {
	c := check(o)
	n, typ := o.Rows*o.Dim, o.Out.Type
	c.positive("Rows", o.Rows)
	c.positive("Dim", o.Dim)
	c.tensor("Residual", o.Residual, false, n, wide(typ)...)
	c.tensor("X", o.X, true, n, typ)
	c.tensor("Weight", o.Weight, false, o.Dim, typ)
	c.tensor("Bias", o.Bias, o.RMS, o.Dim, typ)
	c.tensor("Sum", o.Sum, o.X.Absent(), n, o.Residual.Type)
	c.tensor("Out", o.Out, false, n, F32, BF16, F64)
	if o.X.Absent() && !o.Sum.Absent() {
		c.failf("Sum without X")
	}
	if o.RMS && !o.Bias.Absent() {
		c.failf("Bias with RMS")
	}
	return c.err()
}

// Cost implements Op.
func (o *AddLayerNorm) Cost() Cost {
	return Cost{8 * o.Out.Len, bytesOf(o.Residual, o.X, o.Weight, o.Bias, o.Sum, o.Out)}
}

// Reference implements Op.
func (o *AddLayerNorm) Reference() {
	sum, weight, bias := load(o.Residual), load(o.Weight), make([]float64, o.Dim)
	if !o.RMS {
		bias = load(o.Bias)
	}
	if !o.X.Absent() {
		addScaled(sum, 1, load(o.X))
		store(o.Sum, sum)
		sum = load(o.Sum) // as stored
	}
	for r := range o.Rows {
		row := sum[r*o.Dim:][:o.Dim]
		if !o.RMS {
			subtractMean(row)
		}
		rstd := 1 / math.Sqrt(dot(row, row)/float64(o.Dim)+float64(o.Eps))
		for i, x := range row {
			row[i] = x*rstd*weight[i] + bias[i]
		}
	}
	store(o.Out, sum)
}

func subtractMean(row []float64) {
	total := 0.0
	for _, x := range row {
		total += x
	}
	for i := range row {
		row[i] -= total / float64(len(row))
	}
}

// AddLayerNormBackward computes the gradient of AddLayerNorm's Sum, which is also that of its Residual and X.
// It recomputes the mean and rstd = 1/√(variance + Eps). With n = (Sum − mean)·rstd and g = DOut·Weight:
//
//	DResidual = DSum + rstd·(g − mean(g) − n·mean(g·n))
//	DWeight (+)= Σ over rows of DOut·n
//	DBias (+)= Σ over rows of DOut
//
// With RMS, mean and mean(g) are zero. The order of the sums depends only on the shape.
type AddLayerNormBackward struct {
	DOut      Tensor `op:"r"`                          // [Rows,Dim]
	Sum       Tensor `op:"r"`                          // [Rows,Dim] F32: AddLayerNorm's Sum, or its Residual if it had no X
	Weight    Tensor `op:"r"`                          // [Dim]; the type of DOut
	DSum      Tensor `op:"r"`                          // as Sum, or absent: the gradient from the residual stream
	DResidual Tensor `op:"w" unread:"ok" alias:"DSum"` // as Sum; may be DSum
	DX        Tensor `op:"w"`                          // as DOut, or absent: DResidual, rounded
	DWeight   Tensor `op:"acc"`                        // [Dim] F32; absent for a frozen norm
	DBias     Tensor `op:"acc"`                        // as DWeight, or absent; needs DWeight and no RMS
	Parts     Tensor `op:"scratch"`                    // [LayerNormScratch(Rows, Dim)] F32, with DWeight

	Rows, Dim  int
	Eps        float32
	RMS        bool
	Accumulate bool // add to DWeight and DBias
}

// LayerNormScratch returns the length of AddLayerNormBackward.Parts. It holds partial sums of DWeight and DBias
// for every 32 rows, and then each row's mean and rstd.
func LayerNormScratch(rows, dim int) int { return (rows+31)/32*2*dim + 2*rows }

// Check implements Op.
func (o *AddLayerNormBackward) Check() error {
	c := check(o)
	n, typ := o.Rows*o.Dim, o.DOut.Type
	c.positive("Rows", o.Rows)
	c.positive("Dim", o.Dim)
	c.tensor("DOut", o.DOut, false, n, F32, BF16, F64)
	c.tensor("Sum", o.Sum, false, n, wide(typ)...)
	c.tensor("Weight", o.Weight, false, o.Dim, typ)
	c.tensor("DSum", o.DSum, true, n, wide(typ)...)
	c.tensor("DResidual", o.DResidual, false, n, wide(typ)...)
	c.tensor("DX", o.DX, true, n, typ)
	c.tensor("DWeight", o.DWeight, o.DBias.Absent() && o.Parts.Absent(), o.Dim, wide(typ)...)
	c.tensor("DBias", o.DBias, true, o.Dim, wide(typ)...)
	c.tensor("Parts", o.Parts, o.DWeight.Absent(), LayerNormScratch(o.Rows, o.Dim), wide(typ)...)
	if o.RMS && !o.DBias.Absent() {
		c.failf("DBias with RMS")
	}
	return c.err()
}

// Cost implements Op.
func (o *AddLayerNormBackward) Cost() Cost {
	return Cost{16 * o.DOut.Len, bytesOf(o.DOut, o.Sum, o.Weight, o.DSum, o.DResidual, o.DX, o.DWeight, o.DBias)}
}

// Reference implements Op.
func (o *AddLayerNormBackward) Reference() {
	dout, sum, weight := load(o.DOut), load(o.Sum), load(o.Weight)
	dresidual, dweight, dbias := make([]float64, len(sum)), make([]float64, o.Dim), make([]float64, o.Dim)
	for first := 0; first < len(sum); first += o.Dim {
		x, dy, dx := sum[first:][:o.Dim], dout[first:][:o.Dim], dresidual[first:][:o.Dim]
		if !o.RMS {
			subtractMean(x)
		}
		normBackward(dx, dweight, dy, x, weight, 1/math.Sqrt(dot(x, x)/float64(o.Dim)+float64(o.Eps)))
		if !o.RMS {
			subtractMean(dx) // centering is its own transpose
		}
		addScaled(dbias, 1, dy)
	}
	if !o.DSum.Absent() {
		addScaled(dresidual, 1, load(o.DSum))
	}
	store(o.DResidual, dresidual)
	store(o.DX, load(o.DResidual)[:o.DX.Len])
	o.storeGradient(o.DWeight, dweight)
	o.storeGradient(o.DBias, dbias)
}

func (o *AddLayerNormBackward) storeGradient(t Tensor, gradient []float64) {
	if !t.Absent() {
		addScaled(gradient, 1, loadAcc(t, o.Accumulate))
		store(t, gradient)
	}
}

// GELU computes Out = X·Φ(X), where Φ is the standard normal distribution function (Hendrycks and
// Gimpel, arXiv 1606.08415).
type GELU struct {
	X   Tensor `op:"r"`           // [N]
	Out Tensor `op:"w" alias:"X"` // [N]; may be X

	N     int
	Tanh  bool // Φ(x) is approximated by (1 + tanh(√(2/π)·(x + 0.044715·x³)))/2
	Quick bool // Φ(x) is approximated by σ(1.702·x)
}

// Check implements Op.
func (o *GELU) Check() error {
	c := check(o)
	c.positive("N", o.N)
	c.tensor("X", o.X, false, o.N, F32, BF16, F64)
	c.tensor("Out", o.Out, false, o.N, o.X.Type)
	if o.Tanh && o.Quick {
		c.failf("Tanh with Quick")
	}
	return c.err()
}

// Cost implements Op.
func (o *GELU) Cost() Cost { return Cost{8 * int64(o.N), bytesOf(o.X, o.Out)} }

// Reference implements Op.
func (o *GELU) Reference() {
	xs := load(o.X)
	for i, x := range xs {
		phi, _ := geluGate(x, o.Tanh, o.Quick)
		xs[i] = x * phi
	}
	store(o.Out, xs)
}

// geluGate returns Φ(x), or one of its approximations, and the derivative.
func geluGate(x float64, tanh, quick bool) (phi, derivative float64) {
	switch {
	case tanh:
		t := math.Tanh(math.Sqrt(2/math.Pi) * (x + 0.044715*x*x*x))
		return (1 + t) / 2, (1 - t*t) / 2 * math.Sqrt(2/math.Pi) * (1 + 3*0.044715*x*x)
	case quick:
		s := 1 / (1 + math.Exp(-1.702*x))
		return s, 1.702 * s * (1 - s)
	}
	return (1 + math.Erf(x/math.Sqrt2)) / 2, math.Exp(-x*x/2) / math.Sqrt(2*math.Pi)
}

// GELUBackward computes DX = DOut·(Φ(X) + X·Φ′(X)).
type GELUBackward struct {
	X    Tensor `op:"r"`              // [N]
	DOut Tensor `op:"r"`              // [N]
	DX   Tensor `op:"w" alias:"DOut"` // [N]; may be DOut

	N           int
	Tanh, Quick bool // as in GELU
}

// Check implements Op.
func (o *GELUBackward) Check() error {
	c := check(o)
	c.positive("N", o.N)
	c.tensor("X", o.X, false, o.N, F32, BF16, F64)
	c.tensor("DOut", o.DOut, false, o.N, o.X.Type)
	c.tensor("DX", o.DX, false, o.N, o.X.Type)
	if o.Tanh && o.Quick {
		c.failf("Tanh with Quick")
	}
	return c.err()
}

// Cost implements Op.
func (o *GELUBackward) Cost() Cost { return Cost{14 * int64(o.N), bytesOf(o.X, o.DOut, o.DX)} }

// Reference implements Op.
func (o *GELUBackward) Reference() {
	dx := load(o.DOut)
	for i, x := range load(o.X) {
		phi, derivative := geluGate(x, o.Tanh, o.Quick)
		dx[i] *= phi + x*derivative
	}
	store(o.DX, dx)
}
