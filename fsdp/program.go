package fsdp

import (
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// builder is the model.Emitter that collects one Program.
type builder struct {
	plan    *Plan
	prog    *Program
	unit    int
	written map[string]bool // gradients that this micro-batch has written to
	add     bool            // gradients that last hold the sum of earlier micro-batches

	reduceTo  spread // how this micro-batch leaves the gradients that Plan.rows describes
	completes bool   // this micro-batch completes the reductions
	stream    Stream // of the steps being emitted
	rows      extent // of the steps being emitted; see OnRows
	sized     bool   // of the steps being emitted; see onFilledRows
	sizedPart uint8  // likewise
	decodes   bool   // the program is a generation pass of a ring
	prunes    bool   // steps whose results nothing reads are removed
	tempered  bool   // the program is Plan.tempered

	oneGroup device.Tensor // see fuseNF4
	dropout  float64       // Options.Dropout in a micro-batch, and otherwise 0

	forwardLead int // prefetch depth beyond Prefetch, for the forward pass and the head

	stale    map[int]bool            // units whose all-gather after the update is still due
	weights  map[int][]device.Tensor // by unit: the unsharded vectors that were gathered
	segments []segment               // of a program that goes from unit to unit
	ahead    bool                    // what is emitted may run ahead of the segments before
	grads    map[int]device.Buf      // by unit: whole gradients that this micro-batch has begun
}

// program collects what emit emits.
func (p *Plan) program(name string, emit func(*builder)) Program {
	prog := Program{Name: name}
	b := &builder{plan: p, prog: &prog, written: map[string]bool{}, weights: map[int][]device.Tensor{}, grads: map[int]device.Buf{}}
	b.segments = segmentPool.get()
	emit(b)
	b.flatten()
	segmentPool.put(b.segments)
	if b.prunes {
		p.prune(&prog)
	}
	return prog
}

// AppliesTemperature implements model.Emitter.
func (b *builder) AppliesTemperature() bool { return b.tempered }

// Weight implements model.Emitter.
func (b *builder) Weight(param string) device.Tensor {
	s := b.plan.slot(param)
	return b.plan.states[s.Unit].weight(b, s)
}

// Grad implements model.Emitter.
func (b *builder) Grad(param string) (device.Tensor, bool) {
	s := b.plan.slot(param)
	return b.plan.states[s.Unit].grad(b, s)
}

// Value implements model.Emitter.
func (b *builder) Value(name string, typ device.DType, n int) device.Tensor {
	t := device.Tensor{Type: typ, Len: int64(n)}
	if !b.plan.sketch {
		name = b.plan.Units[b.unit].Name + " " + name
	}
	t.Buf = b.plan.buffer(name, Activations, t.Bytes())
	return t
}

// Emit implements model.Emitter. A wrong operation is this program's mistake.
func (b *builder) Emit(cut string, op device.Op) { b.step(Step{Op: op, Unit: b.unit, Cut: cut}) }

func (b *builder) step(s Step) {
	if !b.plan.sketch { // a sketch never runs
		if err := s.Op.Check(); err != nil {
			panic(fmt.Sprintf("fsdp: %s, %s: %v", b.plan.Units[s.Unit].Name, s.Cut, err))
		}
	}
	s.Stream, s.rows = b.stream, b.rows
	if b.sized && b.rows.len() == 0 {
		s.sized, s.part = true, b.sizedPart
		b.plan.keepSummationOrder(s.Op)
	}
	if n := len(b.segments); n > 0 {
		b.segments[n-1].add(&s, b.ahead)
	} else {
		b.prog.Steps = append(b.prog.Steps, s)
	}
}

// begin starts a segment for a unit.
func (b *builder) begin(unit int) {
	b.unit = unit
	n := len(b.segments)
	b.segments = slices.Grow(b.segments, 1)[:n+1]
	next := &b.segments[n]
	next.reset()
	if next.body == nil && n > 0 { // most blocks have equally many steps
		next.body = make([]Step, 0, len(b.segments[n-1].body))
	}
}

func (p *Plan) decoder(seqs, seqLen int) *model.Decoder {
	positions := p.positions
	if p.hasImages() {
		positions = seqs * seqLen
	}
	return &model.Decoder{Config: p.Model, Type: p.Type, Seqs: seqs, SeqLen: seqLen, Positions: positions, HeadRows: p.headRows(), Temperature: p.Temperature}
}

// micro emits forward and backward of a micro-batch. Weights are gathered as a
// unit begins; they are released behind it, but for the last block's, which
// the backward begins with, and reduced gradients follow each unit's backward.
func (p *Plan) micro(prog *Program) func(*builder) {
	return func(b *builder) {
		b.add, b.reduceTo = prog != &p.Micro[0], p.gradientsAfter(prog)
		b.completes = p.completesReductions(prog)
		b.dropout = p.Dropout
		b.prunes = p.freezesDecoder()
		b.zeroTowerGradients()
		if p.usesRing() {
			ringBuilder{b}.microBatch()
			return
		}
		if !b.add {
			b.markStale()
		}
		split := b.splitsEmbedding()
		d, acts := p.decoder(p.Seqs, p.SeqLen), make([]model.Acts, p.Model.Layers)
		first, recompute := p.firstTrainedBlock(), p.recomputations(d)
		b.upload(p.letterOf(p.in.IDs))
		s, counting := b.embed(d), p.in
		counting.Loads = p.loads // not in a recomputation
		for l := range acts {
			b.enter(1 + l)
			b.onFilledRows(0, func() {
				s, acts[l] = d.Block(b, l, counting, s)
				p.in.Images.AddDeepstack(b, l, s)
				if p.offloadsInput(l, first) {
					acts[l].HIn = b.storeInput(acts[l].HIn)
				}
			})
			b.leave(p.KeepWeights || l == len(acts)-1)
		}
		b.enter(d.HeadUnit())
		dh := d.HeadLoss(b, p.in, s, p.loss, true)
		b.leave(false)
		if !p.Model.Tied || split {
			b.reduceUnit(d.HeadUnit())
		}
		for l := len(acts) - 1; l >= first; l-- {
			b.enter(1 + l)
			b.onFilledRows(0, func() {
				if p.offloadsInput(l-1, first) {
					acts[l-1].HIn = b.fetchInput(l-1, acts[l-1].HIn)
				}
				a := acts[l]
				if recompute[l] != nil {
					a = recompute[l](b, l, p.in, a)
				}
				dh = d.BlockBackward(b, l, p.in, a, dh)
			})
			b.keepFeatureGradient(l, dh)
			b.leave(false)
			b.reduceUnit(1 + l)
		}
		b.begin(p.adapterUnit) // or the embedding's unit; the lookup's gradient needs no weights
		if split {
			b.addLookups(dh)
		} else {
			d.EmbedBackward(b, p.in, dh)
			b.reduceUnit(0)
			b.reduceAdapters()
		}
		if b.download(p.loss); !p.loads.Absent() {
			b.download(p.loads)
		}
	}
}

func (p *Plan) evaluation(b *builder) {
	if p.usesRing() {
		ringBuilder{b}.evaluation()
		return
	}
	d := p.decoder(p.Seqs, p.SeqLen)
	b.upload(p.letterOf(p.in.IDs))
	b.enter(0)
	s := d.Embed(b, p.in)
	b.leave(p.keepsEmbedding())
	for l := range p.Model.Layers {
		b.enter(1 + l)
		b.onFilledRows(0, func() {
			s, _ = d.Block(b, l, p.in, s)
			p.in.Images.AddDeepstack(b, l, s)
		})
		b.leave(false)
	}
	b.enter(d.HeadUnit())
	d.HeadLoss(b, p.in, s, p.loss, false)
	b.download(p.loss)
}

// norm emits the squared norm of this rank's finest shard of each unit's gradient. A
// rank holds that shard under every strategy, so the global norm has the same bits
// under all data-parallel ones. A pipeline's blocks count in full on their owners. Padding is zero.
func (p *Plan) norm(b *builder) {
	if len(p.trained) == 0 {
		return // the staged norm stays zero
	}
	for i, u := range p.trained {
		b.unit = u.index
		shard := p.finestGradient(u.index)
		n := int(shard.Len)
		b.Emit("norm", &device.SumSquares{
			X: shard, Parts: b.Value("norm.parts", device.F64, device.NormBlocks(n)), Out: p.norms.Slice(int64(i), 1), N: n,
		})
	}
	b.download(p.norms)
}

func (p *Plan) finestGradient(unit int) device.Tensor {
	return p.gradient(unit, p.held(p.Units[unit].Len, p.Units[unit].placedAs(spread{sharded, sharded})))
}

// update emits AdamW over what of each unit's decayed range this rank holds,
// and over what of the rest. What is offloaded is fetched as a unit begins and
// stored behind it.
func (p *Plan) update(b *builder) {
	o := p.Optimizer
	for _, hyper := range p.hypers() {
		b.upload(hyper)
	}
	first, _ := p.gatheredInUpdate()
	for k := range p.trained {
		u := p.trained[(first+k)%len(p.trained)]
		b.unit = u.index
		if p.offloaded(u.state(p, MasterWeights)) || p.offloaded(u.shard(p)) {
			b.begin(u.index)
		}
		own := p.held(u.Len, u.rows.end)
		var state [3]device.Tensor
		for s := range state {
			state[s] = b.fetched(u.state(p, State(s)))
		}
		copies := b.copies()
		for _, r := range []struct {
			extent
			decay float64
		}{{extent{own.from, min(own.to, u.Decayed)}, o.WeightDecay}, {extent{max(own.from, u.Decayed), own.to}, 0}} {
			n, at := r.len(), int64(r.from-own.from)
			if n <= 0 {
				continue
			}
			op := &device.AdamW{
				Param: state[0].Slice(at, int64(n)), Grad: p.gradient(u.index, r.extent),
				M: state[1].Slice(at, int64(n)), V: state[2].Slice(at, int64(n)), Hyper: p.hyperOf(u), N: n,
				Beta1: float32(o.Beta1), Beta2: float32(o.Beta2), Eps: float32(o.Eps), WeightDecay: float32(r.decay),
				Index: int64(r.from),
			}
			if p.Type == device.BF16 && u.copies != 0 && p.deltaBits() == 0 {
				op.Copy, op.Stochastic = copies.Slice(int64(r.from-p.held(u.Len, u.rows.params).from), int64(n)), o.Stochastic
				op.Seed = roundingSeed(p.Seed, u.Name)
			}
			b.Emit("update", op)
		}
		if p.deltaBits() > 0 {
			b.sendDelta(state[0])
		} else if u.copies != 0 {
			b.align(copies, state[0], p.Type == device.F32, p.weightsAfterUpdate(u.index))
		}
		for s := range state {
			b.stored(u.state(p, State(s)), state[s])
		}
	}
}

// hyperOf returns the vector from which a unit's AdamW reads its rate.
func (p *Plan) hyperOf(u *trainedUnit) device.Tensor {
	if u.kind == towerUnit {
		return p.tower.hyper
	}
	return p.hyper
}

// hypers returns the distinct results of hyperOf.
func (p *Plan) hypers() (list []device.Tensor) {
	for _, u := range p.trained {
		list = append(list, p.hyperOf(u))
	}
	return slices.Compact(list)
}

// refresh emits what brings the weights that compute in line with master
// weights that were set from outside.
func (p *Plan) refresh(b *builder) {
	for _, u := range p.trained {
		if b.unit = u.index; u.copies != 0 {
			b.align(b.copies(), u.state(p, MasterWeights), true, u.rows.params)
			b.clearPendingDelta()
		}
	}
}

// roundingSeed returns the seed of a unit's stochastic rounding, whose random
// numbers are a function of it, the step and the place in the unit.
func roundingSeed(seed uint64, unit string) uint64 {
	h := fnv.New64a()
	h.Write([]byte("rounding " + unit))
	return device.RandomKey(seed, h.Sum64())
}

// flat returns n elements of a flat vector from element off on.
func (p *Plan) flat(buf device.Buf, typ device.DType, off, n int) device.Tensor {
	return device.Tensor{Buf: buf, Off: int64(off) * typ.Size(), Type: typ, Len: int64(n)}
}

// gradient returns a range of a unit's gradient as it lasts.
func (p *Plan) gradient(unit int, e extent) device.Tensor {
	return p.flat(p.trainedUnit(unit).gradient, device.F32, e.from-p.held(p.Units[unit].Len, p.trainedUnit(unit).rows.between).from, e.len())
}

// copied returns a range of a unit's computing weights as they last.
func (p *Plan) copied(unit int, e extent) device.Tensor {
	return p.flat(p.trainedUnit(unit).copies, p.Type, e.from-p.held(p.Units[unit].Len, p.trainedUnit(unit).rows.params).from, e.len())
}
