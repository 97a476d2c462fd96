package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// Decoding is the shape of generation; the zero value plans none.
type Decoding struct {
	Seqs     int // sequences generated at once
	CacheLen int // longest prompt and continuation together, in tokens
	Prefill  int // a forward pass takes up to Seqs × Prefill tokens
	// Transient places the KV caches in memory that training and evaluation use only
	// while they run. A sequence of Extend then ends at the next step or evaluation.
	Transient bool
	// GatherOnce all-gathers sharded or offloaded weights once for each call of Generate,
	// instead of in every pass. The gathered copy also reuses activation memory, and may enlarge it.
	GatherOnce bool
}

// gpuPrefillRows is the rows of a pass that keeps a GPU busy. On an L4, reading the weights bounds
// GEMMs of fewer than about 200 rows, and attention has only one thread block per head and 128 rows.
const gpuPrefillRows = 512

// ForGPU returns d with prefill passes that are wide enough for a GPU, which may take a little
// more memory. CPUs are faster with narrow ones, which have less padding.
func (d Decoding) ForGPU() Decoding {
	if d.Seqs > 0 {
		d.Prefill = max(d.Prefill, min(gpuPrefillRows/d.Seqs, d.CacheLen))
	}
	return d
}

// generation is the part of a plan that generates text.
type generation struct {
	in     model.DecodeInputs // of the largest pass; the others use its first rows
	logits device.Tensor      // [Decoding.Seqs,Vocab] F32
	caches []model.Cache      // by block, with a slot for each of Decoding.Seqs sequences
	cached []device.Tensor    // the keys and values in caches
	states []device.Tensor    // the recurrent states in caches, which have one more slot for a shared prefix
	passes []decodePass       // by ascending rows

	gather  Program           // see gatherOnce
	weights [][]device.Tensor // by unit: what gather fills; nil if the passes gather
}

// decodePass is a forward pass over a ragged batch. Each row names its cache slot and
// position, so one pass mixes prompts of any length with generated tokens.
type decodePass struct {
	prog   Program // see Plan.passProgram
	rows   int
	in     model.DecodeInputs
	logits device.Tensor
}

// minPrefillRows is the smallest pass of more than one row per sequence. A smaller one
// would take as long, because reading the weights bounds it.
const minPrefillRows = 8

func (p *Plan) decodeBuffers() {
	d, c := p.Decoding, p.Model
	ints := func(name string, n int) field { return field{name: name, typ: device.I32, n: n} }
	rows := d.Seqs * d.Prefill
	in := p.exchange("new tokens", Inputs,
		ints("new token ids", rows), ints("new positions", rows), ints("cached rows", rows), ints("cache slots", rows), ints("last rows", d.Seqs))
	p.gen.in = model.DecodeInputs{IDs: in[0], Pos: in[1], Cached: in[2], Slot: in[3], Last: in[4]}
	p.gen.logits = p.exchange("logits", Outputs, field{name: "logits", typ: device.F32, n: d.Seqs * c.Vocab})[0]
	keep := p.keep
	if d.Transient {
		keep = p.keepTransient
	}
	for l := range c.Layers {
		var cache model.Cache
		mixer := c.Sublayers(l)[0]
		if mixer.State > 0 {
			cache.Conv = keep(fmt.Sprintf("block %d convolution state", l), Caches, p.Type, (d.Seqs+1)*mixer.ConvState)
			cache.State = keep(fmt.Sprintf("block %d recurrent state", l), Caches, device.F32, (d.Seqs+1)*mixer.State)
			p.gen.states = append(p.gen.states, cache.Conv, cache.State)
		}
		if n := d.Seqs * d.CacheLen * mixer.CacheWidth; n > 0 {
			cache.K = keep(fmt.Sprintf("block %d key cache", l), Caches, p.Type, n)
			cache.V = keep(fmt.Sprintf("block %d value cache", l), Caches, p.Type, n)
			p.gen.cached = append(p.gen.cached, cache.K, cache.V)
		}
		p.gen.caches = append(p.gen.caches, cache)
	}
}

// decodePrograms emits Prefill, Decode and passes of other sizes, which limit the padding.
// A sketch needs only the first two, which bound the memory.
func (p *Plan) decodePrograms() {
	d := p.Decoding
	if d.Seqs == 0 {
		return
	}
	p.gen.gather = p.program("gather for generation", p.gatherOnce)
	p.Prefill = p.addPass("prefill", d.Seqs*d.Prefill)
	p.Decode = p.addPass("decode", d.Seqs)
	if !p.sketch {
		for rows := max(2*d.Seqs, minPrefillRows); rows < d.Seqs*d.Prefill; rows *= 2 {
			p.addPass(fmt.Sprintf("prefill (%d rows)", rows), rows)
		}
		for rows := d.Seqs; rows > 1; {
			rows = max(rows/4, 1)
			p.addPass(fmt.Sprintf("decode (%d rows)", rows), rows)
		}
	}
	slices.SortStableFunc(p.gen.passes, func(a, b decodePass) int { return a.rows - b.rows })
}

func (p *Plan) addPass(name string, rows int) Program {
	all, n, wanted := p.gen.in, int64(rows), int64(min(rows, p.Decoding.Seqs))
	in := model.DecodeInputs{
		IDs: all.IDs.Slice(0, n), Pos: all.Pos.Slice(0, n), Cached: all.Cached.Slice(0, n), Slot: all.Slot.Slice(0, n),
		Last: all.Last.Slice(0, wanted), Cos: p.in.Cos, Sin: p.in.Sin,
	}
	logits := p.gen.logits.Slice(0, wanted*int64(p.Model.Vocab))
	prog := p.program(name, func(b *builder) {
		b.upload(p.letterOf(in.IDs))
		b.fuseNF4(rows)
		p.decoder(rows, 1).Decode(b, in, p.gen.caches, p.Decoding.CacheLen, logits, b.enterForDecode)
		b.download(logits)
	})
	p.gen.passes = append(p.gen.passes, decodePass{prog, rows, in, logits})
	return prog
}

// passProgram returns the program of pass i. Programs are identified by their address,
// which for two of them is that of an exported field.
func (p *Plan) passProgram(i int) *Program {
	prog := &p.gen.passes[i].prog
	switch prog.Name {
	case p.Prefill.Name:
		return &p.Prefill
	case p.Decode.Name:
		return &p.Decode
	}
	return prog
}

// passFor returns the index of the smallest pass with at least that many rows, or of the largest.
func (g *generation) passFor(rows int) int {
	i, _ := slices.BinarySearchFunc(g.passes, rows, func(p decodePass, rows int) int { return p.rows - rows })
	return min(i, len(g.passes)-1)
}

// chunk is consecutive tokens of one sequence in a pass.
type chunk struct {
	slot, pos int // of the first token
	tokens    []int32
}

// forward runs a pass over chunks, which must fit in it and have different slots. All ranks
// run the same pass. Row i of the logits follows chunk i; the next pass overwrites them.
func (e *Engine) forward(index int, chunks []chunk) ([]float32, error) {
	pass := &e.Plan.gen.passes[index]
	in := pass.in
	ids, pos, cached := e.mail(in.IDs).I32(), e.mail(in.Pos).I32(), e.mail(in.Cached).I32()
	slot, last := e.mail(in.Slot).I32(), e.mail(in.Last).I32()
	clear(last)
	row := 0
	for i, c := range chunks {
		for k, id := range c.tokens {
			ids[row], pos[row], cached[row], slot[row] = id, int32(c.pos+k), int32(c.pos+k), int32(c.slot)
			row++
		}
		last[i] = int32(row - 1)
	}
	for ; row < pass.rows; row++ { // mixers skip rows beyond the cache
		ids[row], pos[row], cached[row], slot[row] = 0, 0, int32(e.Plan.Decoding.CacheLen), 0
	}
	if err := e.prepareGeneration(); err != nil {
		return nil, err
	}
	err := e.run(e.Plan.passProgram(index))
	e.gen.ready = err == nil
	return e.mail(pass.logits).F32(), err
}

// copyCache launches copies of the keys and values at positions [from,to) between two
// slots. The next pass waits for them.
func (e *Engine) copyCache(dst, src, from, to int) {
	d := e.Plan.Decoding
	for _, t := range e.Plan.gen.cached {
		width := int(t.Len) / (d.Seqs * d.CacheLen)
		n := (to - from) * width
		rows := func(slot int) device.Tensor { return e.at(t.Slice(int64((slot*d.CacheLen+from)*width), int64(n))) }
		e.queues[Computing].Launch(&device.Copy{Src: rows(src), Dst: rows(dst), N: n})
	}
}

// copyState launches copies of the recurrent states between two slots. Slot Decoding.Seqs is the spare one.
func (e *Engine) copyState(dst, src int) {
	for _, t := range e.Plan.gen.states {
		n := t.Len / int64(e.Plan.Decoding.Seqs+1)
		e.queues[Computing].Launch(&device.Copy{Src: e.at(t.Slice(int64(src)*n, n)), Dst: e.at(t.Slice(int64(dst)*n, n)), N: int(n)})
	}
}
