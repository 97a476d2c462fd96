package device

import "math"

func init() { register(&Dropout{}) }

// Dropout zeroes pseudorandom elements of X, and multiplies the others by Scale. The mask depends only on Seed,
// the row's key and the column, so the same operation is its own backward pass.
//
// Element (t,j) is dropped if hash((Keys[t] xor Seed) + j·0x9e3779b9) < Threshold, in 32 bits. The hash is
// MurmurHash3's finalizer without its last shift. The product is computed as in ScaleRows, and Accumulate
// adds it to Out in fp32.
type Dropout struct {
	X    Tensor `op:"r" rows:"Rows"`   // [Rows,Dim]
	Keys Tensor `op:"r" rows:"Rows"`   // [Rows] I32: random bits
	Out  Tensor `op:"acc" rows:"Rows"` // [Rows,Dim]

	Rows, Dim       int
	Seed, Threshold uint32
	Scale           float32
	Accumulate      bool
}

// Check implements Op.
func (o *Dropout) Check() error {
	c := check(o)
	c.positive("Rows", o.Rows)
	c.positive("Dim", o.Dim)
	c.tensor("X", o.X, false, o.Rows*o.Dim, F32, BF16, F64)
	c.tensor("Keys", o.Keys, false, o.Rows, I32)
	c.tensor("Out", o.Out, false, o.Rows*o.Dim, o.X.Type)
	return c.err()
}

// Cost implements Op.
func (o *Dropout) Cost() Cost {
	if o.Accumulate {
		return Cost{2 * o.X.Len, bytesOf(o.X, o.Keys, o.Out, o.Out)}
	}
	return Cost{o.X.Len, bytesOf(o.X, o.Keys, o.Out)}
}

// Reference implements Op.
func (o *Dropout) Reference() {
	out, keys := loadAcc(o.Out, o.Accumulate), o.Keys.I32()
	for i, x := range load(o.X) {
		h := (uint32(keys[i/o.Dim]) ^ o.Seed) + uint32(i%o.Dim)*0x9e3779b9
		h = (h ^ h>>16) * 0x85ebca6b
		h = (h ^ h>>13) * 0xc2b2ae35
		factor := float64(o.Scale)
		if h < o.Threshold {
			factor = 0
		}
		y := math.FMA(x, factor, 0)
		if o.X.Type == F64 {
			out[i] += y
		} else {
			out[i] = float64(float32(out[i]) + float32(y))
		}
	}
	store(o.Out, out)
}
