package fsdp

import (
	"cmp"
	"iter"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// Kind groups buffers by what they are for.
type Kind string

// The kinds of buffers. Activations live within one program, gradients of a
// single micro-batch until their update; such share memory. All others keep what
// they hold.
const (
	Parameters  Kind = "parameters (master, f32)"
	Frozen      Kind = "parameters (frozen)"
	ComputeCopy Kind = "parameters (compute)"
	Gradients   Kind = "gradients"
	Moments     Kind = "optimizer moments"
	Snapshots   Kind = "weights of the best step"
	Inputs      Kind = "batch"
	Tables      Kind = "rotary tables"
	Outputs     Kind = "losses, norms, logits"
	Caches      Kind = "key-value caches"
	Mailbox     Kind = "mailbox of host and device"
	Activations Kind = "activations"

	// Sharing is of no buffer, but of a row of Memory.
	Sharing Kind = "activations and gradients"
	// ExportedTable is the row of Memory for the host memory in which Whole assembles a pipeline's split table.
	ExportedTable Kind = "table for the export"
)

// Buffer is a piece of an arena.
type Buffer struct {
	Name  string
	Kind  Kind
	Bytes int64
	Lasts bool          // else it shares the arena's tail, where its life is placed
	In    device.Memory // whose arena
	Off   int64         // from the arena's start

	fields    []field // of several things side by side
	transient bool    // it lasts only while generation runs; see decode_transient.go
}

// Arena is a rank's memory of one kind. What lasts comes first; the tail, from
// Scratch on, is shared by all that does not.
type Arena struct{ Bytes, Scratch int64 }

// Step is one operation of a Program.
type Step struct {
	Op   device.Op
	Unit int    // index of the unit whose weights it uses
	Cut  string // the cut point: where in the unit
	Axis Axis   // of a collective
	// Stream is where it runs, in the order of the program's steps; Waits are
	// earlier steps of other streams that it has to come after.
	Stream Stream
	Waits  []int

	rows   extent   // the gathered rows that it works on; empty if it does not depend on the targets
	sized  bool     // it runs in the shape of a part of the micro-batch; see padding.go
	part   uint8    // if sized
	unused []string // results that nothing reads; see prune
}

// Program is a list of operations that run in order.
type Program struct {
	Name  string
	Steps []Step
}

// Plan is every buffer and every operation of a run's steps. It is made by
// NewPlan and never changed.
type Plan struct {
	Options
	Units   []Unit
	Buffers []Buffer // device.Buf b is Buffers[b-1]
	// Arenas hold the buffers, by kind of memory. Shared is what others read in a
	// collective; it is apart, since what processes share has a price.
	Arenas [device.Memories]Arena

	// Micro holds forward and backward of a micro-batch: [0] for a step's
	// first, which overwrites gradients, [1] for the others, which add, where
	// there are any.
	Micro [2]Program
	// With Overlap, LastMicro is the last of several micro-batches if it has
	// reductions to complete, and replaces Reduce for the decoder. Gather holds the all-gathers
	// that Update leaves to Micro[0], for when another program runs first.
	LastMicro, Gather Program

	Reduce     Program // what of the gradients is added up over ranks only at the step's end
	Norm       Program // squared norms of this rank's finest shard of the gradients, by unit
	Agree      Program // the small all-reduce of a step
	Update     Program // AdamW, and the weights that compute brought in line
	Refresh    Program // the weights that compute brought in line with the master weights
	Evaluation Program // forward and losses
	// Whole gathers a unit's master weights, by unit; empty where every rank
	// holds all of them. The programs of frozen units have no steps.
	Whole []Program
	// Prefill and Decode generate from Decoding.Prefill rows and from one row for
	// each sequence; see model.Decoder.Decode.
	Prefill, Decode Program

	sketch   bool // made by Sketch
	slots    map[string]*Slot
	rows     strategy       // of the adapters, or without them of the decoder's data-parallel units; it decides the schedule
	states   []unitState    // by unit
	trained  []*trainedUnit // those that are neither frozen nor remote
	in       model.Inputs
	loss     device.Tensor // [T] F32
	loads    device.Tensor // [layers,experts] I32, if the plan trains a mixture of experts; in a ring, one term per stage and half
	norms    device.Tensor // [units] F64
	agreed   device.Tensor // F64; see Engine.agree
	bulk     device.Tensor // F64; see sumsInBulk
	hyper    device.Tensor // [HyperLen] F32
	gen      generation
	bulkSum  Program // see sumsInBulk
	tempered Program // see Engine.EvaluateAtTemperature
	tower    towerPlan

	unsharded        []device.Buf  // by unit: where Whole gathers to
	unorderedTargets device.Tensor // [T] I32: the rows that count in the last block's loads, in a ring

	positions   int // rows of the RoPE tables
	indexTables []indexTable

	compared []*Plan // see Stages

	adapters    *model.AdapterOperands
	adapterUnit int // the index of the unit with the decoder's adapters, or 0 without one

	rowWeights rowWeightBuffers

	letters []letter // by their places in the mailbox
	mailed  int64    // bytes of the mailbox that they take
	mailbox device.Buf
	staging device.Tensor // F32, for what no program moves
	// unquantized is where a GPU holds the rows of an int8 matrix while it quantizes them.
	unquantized device.Tensor

	trainingBuffers int // later Buffers belong to generation and the vision encoder
}

// NewPlan plans what o asks for and verifies the result.
func NewPlan(o Options) (*Plan, error) {
	p, err := emitPlan(o, complete)
	if err != nil {
		return nil, err
	}
	p.layOut()
	for _, prog := range p.Programs() {
		if err := p.verify(prog); err != nil {
			return nil, err
		}
	}
	if err := p.verifyRing(); err != nil {
		return nil, err
	}
	return p, nil
}

// emitPlan creates the buffers and programs, without addresses or waits.
func emitPlan(o Options, level detail) (*Plan, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	sketch := level >= sketched
	p := &Plan{Options: o, Buffers: bufferPool.get(), sketch: sketch, slots: map[string]*Slot{}, rows: o.row()}
	p.addDecoderUnits()
	p.addUnitStates(o.Offload)
	if o.Adapter != nil {
		p.addAdapter()
	}
	p.addTowerUnits()
	if o.hasImages() {
		p.towerBuffers(level)
	}
	p.inputs()
	p.pinned()
	if o.Train {
		if !p.omitsFirstMicro() {
			p.Micro[0] = p.program("micro-batch (first)", p.micro(&p.Micro[0]))
		}
		if o.accumulates() && p.microProgram(1) == &p.Micro[1] {
			p.Micro[1] = p.program("micro-batch", p.micro(&p.Micro[1]))
		}
		if p.microProgram(o.MicroBatches-1) == &p.LastMicro {
			p.LastMicro = p.program("micro-batch (last)", p.micro(&p.LastMicro))
		}
		if o.trainsTower() {
			p.towerBackwardPrograms()
			p.keptTowerPrograms()
		}
		if !o.reducesInLastMicro() || p.hasTowerUnits() {
			p.Reduce = p.program("reduce", p.reduce)
		}
		if !sketch {
			p.Gather = p.program("gather", p.gatherDeferred)
		}
		p.Norm = p.program("norm", p.norm)
		p.Update = p.program("update", p.update)
	}
	if o.Mesh.Size() > 1 {
		p.Agree = p.program("agree", func(b *builder) { b.sumHostValues(p.agreed, "agreement") })
	}
	if p.sumsInBulk() {
		p.bulkSum = p.program("bulk sum", func(b *builder) { b.sumHostValues(p.bulk, "host values") })
	}
	if !(sketch && o.Train) { // it needs less memory than the update
		p.Refresh = p.program("refresh", p.refresh)
	}
	if p.rows.end.has(sharded) || p.hasTowerUnits() && o.Mesh.Size() > 1 {
		p.Whole, p.unsharded = make([]Program, len(p.Units)), make([]device.Buf, len(p.Units))
		largest := 0
		for i, u := range p.Units {
			if u.frozen || sketch && u.Len <= largest { // the largest unit bounds the memory
				continue
			}
			p.Whole[i] = p.program("unshard "+u.Name, func(b *builder) { b.gatherMaster(i) })
			if u.kind != splitTable { // it takes host memory
				largest = max(largest, u.Len)
			}
		}
	}
	if o.Eval && !(sketch && o.Train) { // it needs less memory than training
		p.Evaluation = p.program("evaluation", p.evaluation)
		if o.EvalAtTemperature && cmp.Or(o.Temperature, 1) != 1 {
			p.tempered = p.program("evaluation at the temperature", func(b *builder) {
				b.tempered = true
				p.evaluation(b)
			})
		}
	}
	p.trainingBuffers = len(p.Buffers)
	p.decodePrograms(level)
	p.towerForwardPrograms()
	pooled := p.Buffers
	p.Buffers = slices.Clone(pooled)
	bufferPool.put(pooled)
	return p, nil
}

// addUnit lays out a unit. The result is valid until the next call.
func (p *Plan) addUnit(mu model.Unit, kind unitKind, rows strategy) *Unit {
	u := layout(len(p.Units), mu, p.Mesh.Size())
	u.kind = kind
	u.rows = rows
	p.Units = append(p.Units, u)
	for i := range u.Slots {
		p.slots[u.Slots[i].Name] = &u.Slots[i]
	}
	return &p.Units[len(p.Units)-1]
}

// Programs returns those that the plan contains, those of a step first and in
// the order in which it runs them.
func (p *Plan) Programs() []*Program {
	list := []*Program{&p.Micro[0], &p.Micro[1], &p.LastMicro}
	for i := range p.tower.passes {
		list = append(list, &p.tower.passes[i].backward, &p.tower.passes[i].kept.backward)
	}
	list = append(list, &p.Reduce, &p.Norm, &p.Agree, &p.Update, &p.Gather, &p.Refresh, &p.Evaluation, &p.tempered, &p.bulkSum, &p.gen.gather)
	list = slices.DeleteFunc(list, func(prog *Program) bool { return len(prog.Steps) == 0 })
	for i := range slices.Backward(p.gen.passes) {
		list = append(list, p.passProgram(i))
	}
	for i := range p.tower.passes {
		list = append(list, &p.tower.passes[i].forward)
		if p.keepsImages() {
			list = append(list, &p.tower.passes[i].kept.forward)
		}
	}
	for i := range p.Whole {
		if !p.Units[i].frozen {
			list = append(list, &p.Whole[i])
		}
	}
	return list
}

// StepCounts yields the programs of one optimizer step in order, each with the number of
// times it runs. All streams synchronize after each run. It omits the vision encoder; see VisionPasses.
func (p *Plan) StepCounts(microBatches int) iter.Seq2[*Program, int] {
	return func(yield func(*Program, int) bool) {
		last := 0
		if p.MicroBatches > 1 && p.MicroBatches <= microBatches && p.microProgram(p.MicroBatches-1) == &p.LastMicro {
			last = 1
		}
		agreements := 1
		if p.agreesOnSizes() {
			agreements += microBatches
		}
		counts := []int{min(microBatches, 1), microBatches - 1 - last, last, 1, 1, agreements, 1}
		if p.omitsFirstMicro() {
			counts[1] += counts[0]
		}
		for i, prog := range []*Program{&p.Micro[0], &p.Micro[1], &p.LastMicro, &p.Reduce, &p.Norm, &p.Agree, &p.Update} {
			if counts[i] > 0 && len(prog.Steps) > 0 && !yield(prog, counts[i]) {
				return
			}
		}
	}
}

// microProgram returns the program of a step's micro-batch i, counted from 0.
func (p *Plan) microProgram(i int) *Program {
	switch {
	case i == 0:
		return &p.Micro[0]
	case p.reducesInLastMicro() && i == p.MicroBatches-1 && p.rows.between != p.rows.end:
		return &p.LastMicro
	}
	return &p.Micro[1]
}

// slot returns a parameter's place. A name that the model does not have is the
// caller's mistake.
func (p *Plan) slot(param string) Slot {
	s, ok := p.slots[param]
	if !ok {
		panic("fsdp: no parameter " + param)
	}
	return *s
}

// buffer adds a buffer without a place.
func (p *Plan) buffer(name string, kind Kind, bytes int64) device.Buf {
	if n := len(p.Buffers); n == cap(p.Buffers) { // append would grow it by only a quarter
		p.Buffers = slices.Grow(p.Buffers, max(n, 64*len(p.Units)))
	}
	p.Buffers = append(p.Buffers, Buffer{Name: name, Kind: kind, Bytes: bytes})
	return device.Buf(len(p.Buffers))
}

// keep adds a buffer that lives as long as the plan.
func (p *Plan) keep(name string, kind Kind, typ device.DType, n int) device.Tensor {
	t := device.Tensor{Type: typ, Len: int64(n)}
	t.Buf = p.buffer(name, kind, t.Bytes())
	p.Buffers[t.Buf-1].Lasts = true
	return t
}

// offload keeps t's buffer in the host's memory, if asked, and returns it.
func (p *Plan) offload(out bool, t device.Tensor) device.Buf {
	if out {
		p.Buffers[t.Buf-1].In = device.Pinned
	}
	return t.Buf
}

// offloaded reports whether t lies in the host's memory.
func (p *Plan) offloaded(t device.Tensor) bool { return p.Buffers[t.Buf-1].In == device.Pinned }

// inputs lays out what the host writes and reads, and the caches.
func (p *Plan) inputs() {
	alone := func(name string, kind Kind, typ device.DType, n int) device.Tensor {
		return p.exchange(name, kind, field{name: name, typ: typ, n: n})[0]
	}
	if p.Train || p.Eval {
		p.batchBuffers()
		p.positions = p.SeqLen
	}
	if p.Train {
		p.norms = alone("squared norms", Outputs, device.F64, max(len(p.trained), 1)) // a stage may train nothing
		p.hyper = alone("learning rate and clip factor", Inputs, device.F32, device.HyperLen)
	}
	if p.Train && p.hasTowerUnits() {
		p.tower.hyper = alone("vision learning rate and clip factor", Inputs, device.F32, device.HyperLen)
	}
	if n := p.Mesh.Size(); n > 1 {
		p.agreed = alone("agreement", Inputs, device.F64, agreeLen(n))
	}
	if p.sumsInBulk() {
		p.bulk = alone("bulk sum", Inputs, device.F64, bulkSumLen)
	}
	if d := p.Decoding; d.Seqs > 0 {
		p.positions = max(p.positions, d.CacheLen)
		p.decodeBuffers()
	}
	if !p.hasImages() { // otherwise they are inputs
		p.in.Cos = p.keep("cosines", Tables, device.F32, p.positions*p.ropePairs())
		p.in.Sin = p.keep("sines", Tables, device.F32, p.positions*p.ropePairs())
	}
}
