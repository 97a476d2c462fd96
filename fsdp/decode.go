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
	// Sample ends each pass with sampling on the device, as Options.GPU does. Logits are then copied
	// to the host only for Generate and Extend. Such a plan also suits many replies to one prompt:
	// consecutive identical prompts share all their tokens, and CPU passes have more sizes.
	Sample bool
	// LogitRows, unless 0, turns on speculative decoding: Generate and SampleFrom fill idle rows with drafts that
	// they look up in the prompts and replies. It is the most sequences and drafts in one pass, from Seqs to
	// Seqs × Prefill. Each takes a row of logits. Results are the same, except for a GPU's rounding.
	LogitRows int
	// Snapshots gives each sequence of a recurrent model a second copy of its states. An agent's next prompt
	// can continue from there, although it differs from the end of the last one.
	Snapshots bool
	// CacheTokens, unless 0, limits the KV caches of all sequences together, in pages of device.PageLen tokens. It must be
	// at least MinCacheTokens. If the pages run out, Generate and Sample evict their youngest sequence, and compute it
	// again later. Results are the same, except for a GPU's rounding. With 0, each sequence has room for CacheLen tokens.
	CacheTokens int
}

// resultRows returns the most rows of a pass that get logits.
func (d Decoding) resultRows() int { return max(d.Seqs, d.LogitRows) }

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
	logits device.Tensor      // [Decoding.resultRows(),Vocab] F32; the mailbox has only the first Decoding.Seqs rows
	caches [][]model.Cache    // by home stage (one outside a ring) and block, with a slot for each of Decoding.Seqs sequences
	cached []device.Tensor    // the keys and values in caches
	states []device.Tensor    // the recurrent states in caches; see Decoding.stateSlots
	passes []decodePass       // by ascending rows

	sampler, uniform, draws device.Tensor // with Plan.samplesOnDevice; see builder.sample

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
	result device.Tensor // what it downloads: Plan.hostLogits, or the draws
}

// minPrefillRows is the smallest pass of more than one row per sequence. A smaller one
// would take as long, because reading the weights bounds it.
const minPrefillRows = 8

func (p *Plan) decodeBuffers() {
	d, c := p.Decoding, p.Model
	ints := func(name string, n int) field { return field{name: name, typ: device.I32, n: n} }
	rows := d.Seqs * d.Prefill
	fields := []field{
		ints("new token ids", rows),
		ints("new positions", rows),
		ints("cached rows", rows),
		ints("cache slots", rows),
		ints("last rows", d.resultRows()),
	}
	settings, results := p.samplerFields()
	if p.samplesOnDevice() {
		fields = append(fields, field{name: "sampler settings", typ: device.F32, n: settings}, field{name: "uniform numbers", typ: device.F32, n: d.resultRows()})
	}
	imageFields := len(fields)
	if p.hasImages() {
		floats := func(name string, n int) field { return field{name: name, typ: device.F32, n: n} }
		fields = append(fields, floats("text rows", rows), floats("cosines", rows*p.ropePairs()), floats("sines", rows*p.ropePairs()))
	}
	draftField := len(fields)
	marksDrafts := d.LogitRows > 0 && c.Recurrent()
	if marksDrafts {
		fields = append(fields, ints("draft rows", rows))
	}
	fields = append(fields, ints("page table", d.Seqs*device.PageCount(d.CacheLen)))
	in := p.exchange("new tokens", Inputs, fields...)
	if p.samplesOnDevice() {
		p.gen.sampler, p.gen.uniform = in[5], in[6]
		p.gen.draws = p.exchange("sampled tokens", Outputs, ints("sampled tokens", results*d.resultRows()))[0]
	}
	p.gen.in = model.DecodeInputs{IDs: in[0], Pos: in[1], Cached: in[2], Slot: in[3], Last: in[4], Pages: in[len(in)-1]}
	if p.hasImages() {
		p.gen.in.Images.Text = in[imageFields]
		p.gen.in.Cos = in[imageFields+1]
		p.gen.in.Sin = in[imageFields+2]
	}
	if marksDrafts {
		p.gen.in.Draft = in[draftField]
	}
	p.gen.logits = p.exchange("logits", Outputs, field{name: "logits", typ: device.F32, n: d.Seqs * c.Vocab})[0]
	p.gen.logits.Len = int64(d.resultRows() * c.Vocab) // the further rows exist only on the device
	p.Buffers[p.gen.logits.Buf-1].Bytes = p.gen.logits.Bytes()
	// A pool has more sequences than full caches, whose logits must not add to the memory of training.
	p.Buffers[p.gen.logits.Buf-1].transient = d.Transient && d.CacheTokens > 0
	if !p.usesRing() {
		p.addCaches("")
		return
	}
	for home := range p.stages() {
		p.addCaches(fmt.Sprintf(" for stage %d", home))
	}
}

// addCaches adds the caches of this rank's blocks for one rank's sequences. Their names end in suffix.
func (p *Plan) addCaches(suffix string) {
	d := p.Decoding
	caches := make([]model.Cache, p.Model.Layers)
	keep := p.keep
	if d.Transient {
		keep = p.keepTransient
	}
	for l := range caches {
		if p.isRemote(1 + l) {
			continue
		}
		cache, mixer := &caches[l], p.Model.Sublayers(l)[0]
		name := func(what string) string { return fmt.Sprintf("block %d %s%s", l, what, suffix) }
		if mixer.State > 0 {
			cache.Conv = keep(name("convolution state"), Caches, p.Type, d.stateSlots()*mixer.ConvState)
			cache.State = keep(name("recurrent state"), Caches, device.F32, d.stateSlots()*mixer.State)
			p.gen.states = append(p.gen.states, cache.Conv, cache.State)
		}
		if n := d.PoolTokens() * mixer.CacheWidth; n > 0 {
			cache.K = keep(name("key cache"), Caches, p.Type, n)
			cache.V = keep(name("value cache"), Caches, p.Type, n)
			p.gen.cached = append(p.gen.cached, cache.K, cache.V)
		}
	}
	p.gen.caches = append(p.gen.caches, caches)
}

// decodePrograms emits Prefill, Decode and passes of other sizes, which limit the padding.
// The first two bound the memory.
func (p *Plan) decodePrograms(level detail) {
	d := p.Decoding
	if d.Seqs == 0 {
		return
	}
	p.gen.gather = p.program("gather for generation", p.gatherOnce)
	if level == sketchedTraining {
		return
	}
	p.Prefill = p.addPass("prefill", d.Seqs*d.Prefill)
	p.Decode = p.addPass("decode", d.Seqs)
	if level == complete {
		for _, rows := range d.otherPassRows(p.GPU) {
			kind := "decode"
			if rows > d.Seqs {
				kind = "prefill"
			}
			p.addPass(fmt.Sprintf("%s (%d rows)", kind, rows), rows)
		}
	}
	slices.SortStableFunc(p.gen.passes, func(a, b decodePass) int { return a.rows - b.rows })
}

// otherPassRows returns the sizes of the passes besides Prefill and Decode.
func (d Decoding) otherPassRows(gpu bool) (sizes []int) {
	largest := d.Seqs * d.Prefill
	if d.Sample && !gpu { // replies end one by one, and on a CPU a row of padding costs as much as a token
		sizes = []int{1, 4}
		for rows := 8; rows < largest; rows += 8 * max(rows/40, 1) {
			sizes = append(sizes, rows)
		}
		return slices.DeleteFunc(sizes, func(rows int) bool { return rows == d.Seqs || rows >= largest })
	}
	for rows := max(2*d.Seqs, minPrefillRows); rows < largest; rows *= 2 {
		sizes = append(sizes, rows)
	}
	for rows := d.Seqs; rows > 1; {
		rows = max(rows/4, 1)
		sizes = append(sizes, rows)
	}
	if d.LogitRows > 0 && !gpu {
		for _, rows := range []int{4, 8} { // drafts pay only in small passes
			if rows != d.Seqs && rows < largest && !slices.Contains(sizes, rows) {
				sizes = append(sizes, rows)
			}
		}
	}
	return sizes
}

func (p *Plan) addPass(name string, rows int) Program {
	all := p.gen.in
	n := int64(rows)
	wanted := int64(min(rows, p.Decoding.resultRows()))
	in := model.DecodeInputs{
		IDs: all.IDs.Slice(0, n), Pos: all.Pos.Slice(0, n), Cached: all.Cached.Slice(0, n), Slot: all.Slot.Slice(0, n),
		Last: all.Last.Slice(0, wanted), Cos: p.in.Cos, Sin: p.in.Sin, Pages: all.Pages,
	}
	if !all.Draft.Absent() {
		in.Draft = all.Draft.Slice(0, n)
	}
	if p.hasImages() {
		angles := n * int64(p.ropePairs())
		in.Cos, in.Sin = all.Cos.Slice(0, angles), all.Sin.Slice(0, angles)
		in.Images, in.Pos = p.imageRows(all.Images.Text.Slice(0, n))
	}
	logits := p.gen.logits.Slice(0, wanted*int64(p.Model.Vocab))
	result := p.hostLogits(logits)
	prog := p.program(name, func(b *builder) {
		if p.usesRing() {
			ringBuilder{b}.decode(in, logits)
		} else {
			b.upload(p.letterOf(in.IDs))
			b.fuseNF4(rows)
			p.decoder(rows, 1).Decode(b, in, p.gen.caches[0], p.Decoding.CacheLen, logits, b.enterForDecode)
		}
		if p.samplesOnDevice() {
			result = b.sample(logits)
		}
		b.download(result)
	})
	p.gen.passes = append(p.gen.passes, decodePass{prog, rows, in, logits, result})
	return prog
}

// hostLogits returns the part of a pass's logits that fits in pinned host memory: one row for each sequence.
// The rows of drafts come after those, and stay on the device.
func (p *Plan) hostLogits(logits device.Tensor) device.Tensor {
	return logits.Slice(0, min(logits.Len, int64(p.Decoding.Seqs*p.Model.Vocab)))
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

// chunk is consecutive tokens of one sequence in a pass. An empty one gets the logits of the chunk before it.
type chunk struct {
	slot, pos int // of the first token
	tokens    []int32
	shift     int // of the images before it; see Engine.placeRow

	drafts      []int32 // in the rows after tokens
	draftResult int     // the row of the pass's result that follows the first draft
}

// forward runs a pass over chunks, which must fit in it, have different slots and have their pages. All ranks
// run the same pass. Row i of its result follows chunk i; the next pass overwrites it.
func (e *Engine) forward(index int, chunks []chunk) error {
	pass := &e.Plan.gen.passes[index]
	in := pass.in
	ids := e.mail(in.IDs).I32()
	pos := e.mail(e.Plan.gen.in.Pos).I32()
	cached := e.mail(in.Cached).I32()
	slot, last := e.mail(in.Slot).I32(), e.mail(in.Last).I32()
	var isDraft []int32
	if !in.Draft.Absent() {
		isDraft = e.mail(in.Draft).I32()
	}
	copy(e.mail(in.Pages).I32(), e.gen.pages.entries)
	clear(last)
	clear(isDraft)
	row := 0
	place := func(id int32, position, inSlot int) {
		ids[row] = id
		pos[row] = int32(position)
		cached[row] = int32(position)
		slot[row] = int32(inSlot)
		row++
	}
	var lastToken int32
	for i, c := range chunks {
		for k, id := range c.tokens {
			lastToken = int32(row)
			place(id, c.pos+k, c.slot)
		}
		last[i] = lastToken
		for k, id := range c.drafts {
			last[c.draftResult+k] = int32(row)
			if isDraft != nil {
				isDraft[row] = 1
			}
			place(id, c.pos+len(c.tokens)+k, c.slot)
		}
	}
	for ; row < pass.rows; row++ { // mixers skip rows beyond the cache
		ids[row] = 0
		pos[row] = 0
		cached[row] = int32(e.Plan.Decoding.CacheLen)
		slot[row] = 0
	}
	if e.Plan.hasImages() {
		if err := e.feedPassImages(in, chunks); err != nil {
			return err
		}
	}
	if err := e.prepareGeneration(); err != nil {
		return err
	}
	err := e.run(e.Plan.passProgram(index))
	e.gen.ready = err == nil
	e.gen.copies.used = 0
	return err
}

// forwardLogits is forward for callers that need the logits on the host.
func (e *Engine) forwardLogits(index int, chunks []chunk) ([]float32, error) {
	logits := e.Plan.hostLogits(e.Plan.gen.passes[index].logits)
	err := e.forward(index, chunks)
	if err == nil && e.Plan.samplesOnDevice() && len(chunks) > 0 {
		used := logits.Slice(0, int64(len(chunks)*e.Plan.Model.Vocab))
		err = e.move(e.at(used), e.mail(used))
	}
	return e.mail(logits).F32(), err
}

// downloadLogits copies a row of the last pass's logits over a row of forwardLogits's result.
// Only accepted drafts need it, so the others cost no transfer.
func (e *Engine) downloadLogits(from, to int) error {
	logits, vocab := e.Plan.gen.logits, int64(e.Plan.Model.Vocab)
	return e.move(e.at(logits.Slice(int64(from)*vocab, vocab)), e.mail(logits.Slice(int64(to)*vocab, vocab)))
}

// cacheCopy copies rows of the keys and values, within one page, from row src of the pool to row dst.
// If rows is 0, it copies the recurrent states from slot src to slot dst; slot Decoding.Seqs is their spare one.
type cacheCopy struct{ dst, src, rows int }

// copyCaches launches this rank's copies in order. The next pass waits for them. It is collective.
func (e *Engine) copyCaches(copies []cacheCopy) error {
	if e.Plan.usesRing() {
		return e.copyCachesOnAllStages(copies)
	}
	for _, c := range copies {
		e.launchCacheCopy(e.Plan.gen.caches[0], c)
	}
	return nil
}

func (e *Engine) launchCacheCopy(caches []model.Cache, c cacheCopy) {
	// launch copies n of the rows of t.
	launch := func(t device.Tensor, rows, n int) {
		if t.Absent() {
			return
		}
		width := int(t.Len) / rows
		from := func(row int) device.Tensor { return e.at(t.Slice(int64(row*width), int64(n*width))) }
		e.launchUnplanned(e.gen.copies.next(device.Copy{Src: from(c.src), Dst: from(c.dst), N: n * width}))
	}
	d := e.Plan.Decoding
	for _, cache := range caches {
		if c.rows == 0 {
			launch(cache.Conv, d.stateSlots(), 1)
			launch(cache.State, d.stateSlots(), 1)
		} else {
			launch(cache.K, d.PoolTokens(), c.rows)
			launch(cache.V, d.PoolTokens(), c.rows)
		}
	}
}
