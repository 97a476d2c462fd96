package device

import (
	"math"
	"slices"
)

func init() { register(&DeltaRule{}, &DeltaRuleBackward{}, &DeltaRuleDecode{}) }

// DeltaRule is the gated delta rule (Yang et al., arXiv 2412.06464). A row of QKV holds all
// queries, then all keys, then all values. Queries and keys are divided by √(Σx² + 1e-6) per head, and
// queries also by √KeySize. Value head h reads key head h/(ValueHeads/KeyHeads), and passes an fp32
// state S, [KeySize,ValueSize], from each row to its children. Before a root, S is zero.
//
//	β = sigmoid(B)      g = −exp(ALog)·softplus(A + DTBias)
//	S′ = e^g·S_parent   u = β·(v − S′ᵀk)   S = S′ + k·uᵀ   Out = Sᵀq
type DeltaRule struct {
	QKV     Tensor `op:"r" rows:"SeqLen"`             // [Seqs·SeqLen, 2·KeyHeads·KeySize + ValueHeads·ValueSize]
	A       Tensor `op:"r" rows:"SeqLen"`             // [Seqs·SeqLen,ValueHeads]
	B       Tensor `op:"r" rows:"SeqLen"`             // as A
	ALog    Tensor `op:"r"`                           // [ValueHeads]
	DTBias  Tensor `op:"r"`                           // [ValueHeads]
	Links   Tensor `op:"r" rows:"SeqLen"`             // as in CausalConv
	Scratch Tensor `op:"scratch"`                     // [ScratchLen()] F32; absent if that is 0
	Out     Tensor `op:"w" rows:"SeqLen"`             // [Seqs·SeqLen,ValueHeads,ValueSize]
	U       Tensor `op:"w" unread:"ok" rows:"SeqLen"` // as Out, F32: the gradient of g needs its full precision

	Seqs, SeqLen, KeyHeads, ValueHeads, KeySize, ValueSize int
	Depth                                                  int // the slots that Links may name
}

// deltaShape is the heads of a delta rule.
type deltaShape struct{ keyHeads, valueHeads, keySize, valueSize int }

func (o *DeltaRule) shape() deltaShape {
	return deltaShape{o.KeyHeads, o.ValueHeads, o.KeySize, o.ValueSize}
}

// width returns the elements of a row of QKV.
func (s deltaShape) width() int { return 2*s.keyHeads*s.keySize + s.valueHeads*s.valueSize }

// stateLen returns the elements of the states of all heads.
func (s deltaShape) stateLen() int { return s.valueHeads * s.keySize * s.valueSize }

func (s deltaShape) check(c *checker, rows int, qkv, a, b, aLog, dtBias Tensor) {
	c.positive("KeyHeads", s.keyHeads)
	c.positive("ValueHeads", s.valueHeads)
	c.positive("KeySize", s.keySize)
	c.positive("ValueSize", s.valueSize)
	if s.keyHeads > 0 && s.valueHeads%s.keyHeads != 0 {
		c.failf("ValueHeads (%d) is not a multiple of KeyHeads (%d)", s.valueHeads, s.keyHeads)
	}
	c.tensor("QKV", qkv, false, rows*s.width(), F32, BF16, F64)
	c.tensor("A", a, false, rows*s.valueHeads, qkv.Type)
	c.tensor("B", b, false, rows*s.valueHeads, qkv.Type)
	c.tensor("ALog", aLog, false, s.valueHeads, qkv.Type)
	c.tensor("DTBias", dtBias, false, s.valueHeads, qkv.Type)
}

// ScratchLen returns the elements of Scratch, which holds each sequence's slots.
func (o *DeltaRule) ScratchLen() int { return o.Seqs * o.Depth * o.shape().stateLen() }

// Check implements Op.
func (o *DeltaRule) Check() error {
	c, rows := check(o), o.Seqs*o.SeqLen
	checkLinks(c, o.Links, o.Seqs, o.SeqLen)
	o.shape().check(c, rows, o.QKV, o.A, o.B, o.ALog, o.DTBias)
	c.tensor("Scratch", o.Scratch, o.ScratchLen() == 0, o.ScratchLen(), wide(o.QKV.Type)...)
	c.tensor("Out", o.Out, false, rows*o.ValueHeads*o.ValueSize, o.QKV.Type)
	c.tensor("U", o.U, false, rows*o.ValueHeads*o.ValueSize, wide(o.QKV.Type)...)
	return c.err()
}

// Cost implements Op: a multiplication and three multiply-adds per row and element of the state.
func (o *DeltaRule) Cost() Cost {
	return Cost{7 * o.Out.Len * int64(o.KeySize), bytesOf(o.QKV, o.A, o.B, o.Out, o.U)}
}

// Reference implements Op.
func (o *DeltaRule) Reference() {
	in := o.shape().load(o.QKV, o.A, o.B, o.ALog, o.DTBias)
	parents := loadParents(o, o.Links, o.SeqLen, o.Depth)
	out, u := make([]float64, o.Out.Len), make([]float64, o.U.Len)
	for h := range o.ValueHeads {
		states := make([][]float64, len(parents))
		for t, parent := range parents {
			states[t] = in.inherit(states, parent)
			in.advance(states[t], t, h, in.value(out, t, h), in.value(u, t, h))
		}
	}
	store(o.Out, out)
	store(o.U, u)
}

// deltaInputs are a delta rule's inputs in float64.
type deltaInputs struct {
	deltaShape
	qkv, a, b, aLog, dtBias []float64
}

func (s deltaShape) load(qkv, a, b, aLog, dtBias Tensor) deltaInputs {
	return deltaInputs{s, load(qkv), load(a), load(b), load(aLog), load(dtBias)}
}

// split returns what value head h reads in row t of a tensor with the layout of QKV.
func (s deltaShape) split(x []float64, t, h int) (q, k, v []float64) {
	row := x[t*s.width():]
	keys := s.keyHeads * s.keySize
	key := h / (s.valueHeads / s.keyHeads) * s.keySize
	return row[key:][:s.keySize], row[keys+key:][:s.keySize], row[2*keys+h*s.valueSize:][:s.valueSize]
}

// value returns head h in row t of a tensor with the layout of Out.
func (s deltaShape) value(x []float64, t, h int) []float64 {
	return x[(t*s.valueHeads+h)*s.valueSize:][:s.valueSize]
}

// inherit returns a copy of a parent's state, or zeros for −1.
func (s deltaShape) inherit(states [][]float64, parent int) []float64 {
	if parent < 0 {
		return make([]float64, s.keySize*s.valueSize)
	}
	return slices.Clone(states[parent])
}

// row returns the normalized query and key, the value, β and g of a head.
func (in deltaInputs) row(t, h int) (q, k, v []float64, beta, g float64) {
	q, k, v = in.split(in.qkv, t, h)
	x := in.a[t*in.valueHeads+h] + in.dtBias[h]
	softplus := max(x, 0) + math.Log1p(math.Exp(-math.Abs(x)))
	return l2Norm(q, in.queryScale()), l2Norm(k, 1), v, sigmoid(in.b[t*in.valueHeads+h]), -math.Exp(in.aLog[h]) * softplus
}

func (s deltaShape) queryScale() float64 { return 1 / math.Sqrt(float64(s.keySize)) }

const l2Eps = 1e-6

func l2Norm(x []float64, scale float64) []float64 {
	y := make([]float64, len(x))
	addScaled(y, scale/math.Sqrt(dot(x, x)+l2Eps), x)
	return y
}

// advance turns the parent's state into that of row t. out and u must be zero.
func (in deltaInputs) advance(state []float64, t, h int, out, u []float64) {
	q, k, v, beta, g := in.row(t, h)
	decay, n := math.Exp(g), in.valueSize
	for i := range state {
		state[i] *= decay
	}
	addScaled(u, beta, v)
	for i := range k {
		addScaled(u, -beta*k[i], state[i*n:][:n])
	}
	for i := range k {
		addScaled(state[i*n:][:n], k[i], u)
		addScaled(out, q[i], state[i*n:][:n])
	}
}

// DeltaRuleBackward computes the gradients of DeltaRule. With Z, the gradient of a row's state, which
// its children have added to:
//
//	Z += q·dOutᵀ   r = Zᵀk   dv = β·r   DB = (1−β)·r·u   dq = S·dOut   dk = Z·u − S′·dv
//	Z′ = Z − k·dvᵀ   dg = ⟨Z′,S′⟩   Z_parent += e^g·Z′
//
// Kernels do not have Z and S of a row at once. They use dg = q·dq − v·dv + Σ children's dg, whose terms
// nearly cancel, and limit its drift with the exact form in one row of every 64.
type DeltaRuleBackward struct {
	QKV     Tensor `op:"r" rows:"SeqLen"` // as in DeltaRule
	A       Tensor `op:"r" rows:"SeqLen"`
	B       Tensor `op:"r" rows:"SeqLen"`
	ALog    Tensor `op:"r"`
	DTBias  Tensor `op:"r"`
	Links   Tensor `op:"r" rows:"SeqLen"`
	U       Tensor `op:"r" rows:"SeqLen"`
	DOut    Tensor `op:"r" rows:"SeqLen"` // as DeltaRule's Out
	Scratch Tensor `op:"scratch"`         // [ScratchLen()] F32
	DQKV    Tensor `op:"w" rows:"SeqLen"` // as QKV
	DA      Tensor `op:"w" rows:"SeqLen"` // as A
	DB      Tensor `op:"w" rows:"SeqLen"` // as B
	DALog   Tensor `op:"acc"`             // [ValueHeads]; the type of QKV, or F32
	DDTBias Tensor `op:"acc"`             // as DALog

	Seqs, SeqLen, KeyHeads, ValueHeads, KeySize, ValueSize, Depth int
	Accumulate                                                    bool // add to DALog and DDTBias
}

func (o *DeltaRuleBackward) shape() deltaShape {
	return deltaShape{o.KeyHeads, o.ValueHeads, o.KeySize, o.ValueSize}
}

// ScratchLen returns the elements of Scratch. It holds dq, dk, dv and a few scalars for each row and
// value head, and for each sequence the slots and one Z per 64 rows. The layout is the backend's.
func (o *DeltaRuleBackward) ScratchLen() int {
	const scalars = 16
	perRow, states := o.ValueHeads*(2*o.KeySize+o.ValueSize+scalars), o.Depth+(o.SeqLen+63)/64
	return o.Seqs * (o.SeqLen*perRow + states*o.shape().stateLen())
}

// Check implements Op.
func (o *DeltaRuleBackward) Check() error {
	c := check(o)
	typ := o.QKV.Type
	rows := o.Seqs * o.SeqLen
	checkLinks(c, o.Links, o.Seqs, o.SeqLen)
	o.shape().check(c, rows, o.QKV, o.A, o.B, o.ALog, o.DTBias)
	c.tensor("U", o.U, false, rows*o.ValueHeads*o.ValueSize, wide(typ)...)
	c.tensor("DOut", o.DOut, false, rows*o.ValueHeads*o.ValueSize, typ)
	c.tensor("Scratch", o.Scratch, false, o.ScratchLen(), wide(typ)...)
	c.tensor("DQKV", o.DQKV, false, rows*o.shape().width(), typ)
	c.tensor("DA", o.DA, false, rows*o.ValueHeads, typ)
	c.tensor("DB", o.DB, false, rows*o.ValueHeads, typ)
	c.tensor("DALog", o.DALog, false, o.ValueHeads, typ, F32)
	c.tensor("DDTBias", o.DDTBias, false, o.ValueHeads, o.DALog.Type)
	return c.err()
}

// Cost implements Op: three passes like DeltaRule's.
func (o *DeltaRuleBackward) Cost() Cost {
	return Cost{21 * o.U.Len * int64(o.KeySize), bytesOf(o.QKV, o.A, o.B, o.U, o.DOut, o.DQKV, o.DA, o.DB)}
}

// Reference implements Op.
func (o *DeltaRuleBackward) Reference() {
	in := o.shape().load(o.QKV, o.A, o.B, o.ALog, o.DTBias)
	us := load(o.U)
	douts := load(o.DOut)
	parents, n := loadParents(o, o.Links, o.SeqLen, o.Depth), o.ValueSize
	dqkv := make([]float64, o.QKV.Len)
	da := make([]float64, o.A.Len)
	db := make([]float64, o.B.Len)
	daLog, ddtBias := loadAcc(o.DALog, o.Accumulate), loadAcc(o.DDTBias, o.Accumulate)
	for h := range o.ValueHeads {
		states, grads := in.rebuild(us, parents, h), make([][]float64, len(parents))
		for t := range grads {
			grads[t] = make([]float64, o.KeySize*n)
		}
		for t, parent := range slices.Backward(parents) {
			q, k, _, beta, g := in.row(t, h)
			u := in.value(us, t, h)
			dout := in.value(douts, t, h)
			z := grads[t]
			decay := math.Exp(g)
			r := make([]float64, n)
			dq := make([]float64, len(q))
			dk := make([]float64, len(k))
			dg := 0.0
			for i := range k {
				addScaled(z[i*n:][:n], q[i], dout)
				addScaled(r, k[i], z[i*n:][:n])
				dq[i], dk[i] = dot(states[t][i*n:][:n], dout), dot(z[i*n:][:n], u)
			}
			if parent >= 0 {
				for i := range k {
					dk[i] -= decay * beta * dot(states[parent][i*n:][:n], r)
					addScaled(z[i*n:][:n], -beta*k[i], r)
				}
				dg = decay * dot(z, states[parent])
				addScaled(grads[parent], decay, z)
			}
			rawQ, rawK, _ := in.split(in.qkv, t, h)
			toQ, toK, toV := in.split(dqkv, t, h)
			l2NormBackward(toQ, dq, rawQ, in.queryScale())
			l2NormBackward(toK, dk, rawK, 1)
			addScaled(toV, beta, r)
			at := t*o.ValueHeads + h
			da[at], db[at] = -dg*math.Exp(in.aLog[h])*sigmoid(in.a[at]+in.dtBias[h]), (1-beta)*dot(r, u)
			daLog[h], ddtBias[h] = daLog[h]+dg*g, ddtBias[h]+da[at]
		}
	}
	store(o.DQKV, dqkv)
	store(o.DA, da)
	store(o.DB, db)
	store(o.DALog, daLog)
	store(o.DDTBias, ddtBias)
}

// rebuild returns the state of head h after each row, from the saved u.
func (in deltaInputs) rebuild(us []float64, parents []int, h int) [][]float64 {
	states := make([][]float64, len(parents))
	for t, parent := range parents {
		_, k, _, _, g := in.row(t, h)
		u, decay := in.value(us, t, h), math.Exp(g)
		states[t] = in.inherit(states, parent)
		for i, s := range states[t] {
			states[t][i] = decay*s + k[i/len(u)]*u[i%len(u)]
		}
	}
	return states
}

// l2NormBackward adds the gradient of l2Norm's input x to dx.
func l2NormBackward(dx, dy, x []float64, scale float64) {
	squares := dot(x, x) + l2Eps
	scale /= math.Sqrt(squares)
	addScaled(dx, scale, dy)
	addScaled(dx, -scale*dot(dy, x)/squares, x)
}

// DeltaRuleDecode continues sequences by DeltaRule. Its rows are as in CausalConvDecode.
type DeltaRuleDecode struct {
	QKV    Tensor `op:"r"` // as in DeltaRule
	A      Tensor `op:"r"`
	B      Tensor `op:"r"`
	ALog   Tensor `op:"r"`
	DTBias Tensor `op:"r"`
	Cached Tensor `op:"r"`  // [Rows] I32
	Slot   Tensor `op:"r"`  // [Rows] I32
	Draft  Tensor `op:"r"`  // [Rows] I32, optional
	State  Tensor `op:"rw"` // [Slots,ValueHeads,KeySize,ValueSize] F32
	Out    Tensor `op:"w"`  // [Rows,ValueHeads,ValueSize]

	Rows, KeyHeads, ValueHeads, KeySize, ValueSize, Slots, CacheLen int
}

func (o *DeltaRuleDecode) shape() deltaShape {
	return deltaShape{o.KeyHeads, o.ValueHeads, o.KeySize, o.ValueSize}
}

// Check implements Op.
func (o *DeltaRuleDecode) Check() error {
	c := check(o)
	checkSlots(c, o.Cached, o.Slot, o.Draft, o.Rows, o.Slots, o.CacheLen)
	o.shape().check(c, o.Rows, o.QKV, o.A, o.B, o.ALog, o.DTBias)
	c.tensor("State", o.State, false, o.Slots*o.shape().stateLen(), wide(o.QKV.Type)...)
	c.tensor("Out", o.Out, false, o.Rows*o.ValueHeads*o.ValueSize, o.QKV.Type)
	return c.err()
}

// Cost implements Op: as if each row had a slot of its own, while there are slots.
func (o *DeltaRuleDecode) Cost() Cost {
	states := int64(min(o.Rows, o.Slots)*o.shape().stateLen()) * o.State.Type.Size()
	return Cost{7 * o.Out.Len * int64(o.KeySize), bytesOf(o.QKV, o.A, o.B, o.Out) + 2*states}
}

// Reference implements Op.
func (o *DeltaRuleDecode) Reference() {
	in, states := o.shape().load(o.QKV, o.A, o.B, o.ALog, o.DTBias), load(o.State)
	out, size := make([]float64, o.Out.Len), o.KeySize*o.ValueSize
	eachDecoded(o, o.Cached, o.Slot, o.Draft, o.Slots, o.CacheLen, states, func(t int, state []float64) {
		for h := range o.ValueHeads {
			in.advance(state[h*size:][:size], t, h, in.value(out, t, h), make([]float64, o.ValueSize))
		}
	})
	store(o.State, states)
	store(o.Out, out)
}
