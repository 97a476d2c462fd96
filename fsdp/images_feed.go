package fsdp

import (
	"fmt"
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/model"
)

// ImageSource supplies the images of batches and prompts. Each row of an image has a token id of its
// own, at or above the vocabulary's size, so that equal prefixes have equal images. A sequence has all
// of an image's rows, consecutively and in raster order, and they are never targets.
type ImageSource interface {
	// Grid returns the first id of the image that has an id, and its size in tokens. ok is false if
	// there is no such image.
	Grid(id int32) (first int32, rows, columns int, ok bool)
	// Patches fills dst with that image's normalized patches, as transformers' pixel_values.
	Patches(id int32, dst []float32) error
	// Prefetch announces that the images among ids will be needed soon. It must not keep ids.
	Prefetch(ids []int32)
}

// VideoSource is an ImageSource that also has videos. Its Grid and Patches treat each pair of frames as an image.
type VideoSource interface {
	ImageSource
	// Pair describes the pair of frames that has an id; ok is false for an image. video is the first id of its video.
	// A pair that starts at position p is at p + time on M-RoPE's time axis, and the next token starts at p + advance.
	Pair(id int32) (video int32, time, advance int, ok bool)
}

// WholeID returns the first id of the video that has this token id, or id if it is an image's.
func (e *Engine) WholeID(id int32) int32 {
	if source, ok := e.images.source.(VideoSource); ok {
		if video, _, _, ok := source.Pair(id); ok {
			return video
		}
	}
	return id
}

// imageState is the engine's state for Options.Images.
type imageState struct {
	source   ImageSource
	cos, sin []float32 // RoPE's tables, by position; they grow with the times of videos
	axes     []int     // by pair; see model.Vision.RopeAxis

	encoded int32      // first id of the image in towerPlan.encoded, or 0
	runs    []imageRun // of the batch or pass being staged
	dirty   bool       // towerPlan.features is not all zero
	shifts  []int      // by depth in a batch's current path; see placeRow

	saved   map[int32][]float32 // by first id: the patches of the staged images, in towerPlan.patches
	unsaved []float32           // the rest of that buffer

	keptAt   map[int32]int64 // by first id: the offsets of the staged images in towerPlan.kept
	keptFree int64           // bytes at the end of that buffer; 0 unless a micro-batch is being staged

	fills  opPool[device.Fill]
	copies opPool[device.Copy]
	sums   opPool[device.ReduceSum]
}

// opPool reuses operations once their stream is idle, because a GPU caches each one by its address.
type opPool[T any] struct {
	ops  []*T
	used int
}

func (p *opPool[T]) next(op T) *T {
	if p.used++; p.used > len(p.ops) {
		p.ops = append(p.ops, new(T))
	}
	*p.ops[p.used-1] = op
	return p.ops[p.used-1]
}

// imageGrid is a result of ImageSource.Grid and VideoSource.Pair.
type imageGrid struct {
	first         int32
	rows, columns int
	time, advance int
}

func (g imageGrid) tokens() int { return g.rows * g.columns }

// shift returns how many more rows than positions the image takes. The last pair of a long video can take fewer.
func (g imageGrid) shift() int { return g.tokens() - g.advance }

// imageRun is n consecutive rows of a batch, from row on, that hold an image's tokens from token on.
type imageRun struct {
	imageGrid
	row, token, n int
}

func newImageState(p *Plan, cos, sin []float32) imageState {
	s := imageState{cos: cos, sin: sin, shifts: make([]int, p.positions), saved: map[int32][]float32{}, keptAt: map[int32]int64{}}
	for pair := range p.ropePairs() {
		s.axes = append(s.axes, p.Images.Vision.RopeAxis(pair))
	}
	return s
}

// SetImages sets the source of the image ids in later batches and prompts. It needs Options.Images.
func (e *Engine) SetImages(source ImageSource) {
	if !e.Plan.hasImages() {
		panic("fsdp: SetImages for a plan without Images")
	}
	e.images.source, e.images.encoded = source, 0
}

// WriteVision sets the vision encoder's weights, except those in Options.Trainable. read fills dst from
// element first on of a parameter, by its name in transformers, such as model.visual.pos_embed.weight.
func (e *Engine) WriteVision(read func(param string, first int, dst []float32)) error {
	if !e.Plan.hasImages() {
		panic("fsdp: WriteVision for a plan without Images")
	}
	e.images.encoded = 0
	var values []float32
	for _, name := range slices.Sorted(maps.Keys(e.Plan.tower.frozen)) {
		w := e.Plan.tower.frozen[name]
		values = slices.Grow(values[:0], int(w.Len))[:w.Len]
		read(name, 0, values)
		if err := e.upload(w, func(staged device.Tensor, at int64) { narrow(staged, values[at:]) }); err != nil {
			return fmt.Errorf("fsdp: writing %s: %w", name, err)
		}
	}
	return nil
}

// narrow fills the fp32 or bf16 host tensor t from the start of src.
func narrow(t device.Tensor, src []float32) {
	if t.Type == device.F32 {
		copy(t.F32(), src)
		return
	}
	for i, dst := 0, t.BF16(); i < len(dst); i++ {
		dst[i] = device.ToBF16(src[i])
	}
}

// isImage reports whether the plan takes id for an image's row.
func (p *Plan) isImage(id int32) bool { return p.hasImages() && imageid.Is(id, p.Model.Vocab) }

func (e *Engine) findImage(id int32) (g imageGrid, err error) {
	ok := false
	if e.images.source != nil {
		g.first, g.rows, g.columns, ok = e.images.source.Grid(id)
	}
	if !ok {
		return g, fmt.Errorf("fsdp: token id %d is neither in the vocabulary of %d nor in an image; see Engine.SetImages", id, e.Plan.Model.Vocab)
	}
	g.advance = max(g.rows, g.columns)
	if source, ok := e.images.source.(VideoSource); ok {
		if _, time, advance, ok := source.Pair(id); ok {
			g.time, g.advance = time, advance
		}
	}
	if g.tokens() > e.Plan.Images.MaxTokens {
		return g, fmt.Errorf("fsdp: an image has %d tokens, but the plan's Images.MaxTokens is %d", g.tokens(), e.Plan.Images.MaxTokens)
	}
	return g, nil
}

// PrefetchImages calls the source's Prefetch, if there is a source. The engine does so itself for a
// batch as it stages it, and for its next prompts before each generation pass.
func (e *Engine) PrefetchImages(ids []int32) {
	if e.images.source != nil {
		e.images.source.Prefetch(ids)
	}
}

// announceImages prefetches the images that the sequences have yet to compute, and those of the next prompts.
func (b *batcher) announceImages() {
	const maxPrompts = 16 * imageid.Ahead // the replies of a group share their images
	e := b.engine
	if !e.Plan.hasImages() {
		return
	}
	var ids []int32
	seen, wholes := map[int32]bool{}, map[int32]bool{} // a video counts once in wholes
	add := func(tokens []int32) {
		for image := range imageid.Runs(tokens, e.Plan.Model.Vocab) {
			g, err := e.findImage(image[0])
			if err != nil || seen[g.first] { // placeRow reports the error
				continue
			}
			seen[g.first], wholes[e.WholeID(g.first)] = true, true
			if len(ids) > 0 || g.first != e.images.encoded || len(image) > g.tokens() { // its features last until the next image
				ids = append(ids, image...)
			}
		}
	}
	for _, s := range b.active {
		if s.original == nil && !s.evicted {
			add(s.tokens[s.cached:])
		}
	}
	var previous []int32
	if b.newest != nil {
		previous = b.newest.tokens
	}
	for _, prompt := range b.prompts[b.started:min(b.started+maxPrompts, len(b.prompts))] {
		if len(wholes) > imageid.Ahead {
			break
		}
		add(prompt[commonPrefix(previous, prompt):])
		previous = prompt
	}
	e.PrefetchImages(ids)
}

// shiftAfter returns the sum of the shifts of the images that end within tokens.
func (e *Engine) shiftAfter(tokens []int32) (shift int) {
	for i := 0; e.Plan.hasImages() && i < len(tokens); i++ {
		if !e.Plan.isImage(tokens[i]) {
			continue
		}
		if g, err := e.findImage(tokens[i]); err == nil { // placeRow has reported any error
			if i += g.tokens() - 1 - int(tokens[i]-g.first); i < len(tokens) {
				shift += g.shift()
			}
		}
	}
	return shift
}

// stagedRows are the host's views of the inputs that placeRow writes.
type stagedRows struct {
	ids            []int32
	text, cos, sin []float32
}

// beginRows starts the staging of a batch or pass, whose ids are already staged.
func (e *Engine) beginRows(ids device.Tensor, images model.ImageRows, cos, sin device.Tensor) stagedRows {
	e.images.runs = e.images.runs[:0]
	e.images.unsaved = nil
	clear(e.images.saved)
	clear(e.images.keptAt)
	return stagedRows{e.mail(ids).I32(), e.mail(images.Text).F32(), e.mail(cos).F32(), e.mail(sin).F32()}
}

// placeRow stages the M-RoPE angles of a row that has depth tokens before it, and replaces an image's
// id by one of the vocabulary. The images among those tokens have taken shift fewer positions than
// rows. It returns that count for the next token.
//
// Text has the same position on all three axes. An image that starts at position p has (p, p + row,
// p + column), and the text after it resumes at p + max(rows, columns). VideoSource.Pair has the rule for videos.
func (e *Engine) placeRow(to stagedRows, row, depth, shift int) (int, error) {
	s := &e.images
	id := to.ids[row]
	pos := depth - shift
	at := [3]int{pos, pos, pos}
	to.text[row] = 1
	if e.Plan.isImage(id) {
		if last := len(s.runs) - 1; last >= 0 && s.runs[last].continuesWith(row, id) {
			s.runs[last].n++
		} else if g, err := e.findImage(id); err != nil {
			return 0, err
		} else {
			s.runs = append(s.runs, imageRun{g, row, int(id - g.first), 1})
		}
		g := s.runs[len(s.runs)-1].imageGrid
		token := int(id - g.first)
		pos -= token
		at = [3]int{pos + g.time, pos + token/g.columns, pos + token%g.columns}
		to.ids[row] = 0
		to.text[row] = 0
		if token == g.tokens()-1 {
			shift += g.shift()
		}
	}
	if pos < 0 {
		return 0, fmt.Errorf("fsdp: row %d belongs to or follows an image whose first rows are missing", row)
	}
	pairs := len(s.axes)
	if last := max(at[0], at[1], at[2]); last*pairs >= len(s.cos) {
		s.cos, s.sin = e.Plan.Model.RopeTables(2 * last)
	}
	for i, axis := range s.axes {
		to.cos[row*pairs+i], to.sin[row*pairs+i] = s.cos[at[axis]*pairs+i], s.sin[at[axis]*pairs+i]
	}
	return shift, nil
}

func (r imageRun) continuesWith(row int, id int32) bool {
	next := r.token + r.n
	return row == r.row+r.n && next < r.tokens() && id == r.first+int32(next)
}

// feedImages stages the positions and image features of a batch.
func (e *Engine) feedImages(b Batch) error {
	p, shifts := e.Plan, e.images.shifts
	e.PrefetchImages(b.IDs)
	to := e.beginRows(p.in.IDs, p.in.Images, p.in.Cos, p.in.Sin)
	if p.trainsTower() {
		e.images.unsaved = e.at(p.tower.patches).F32()
	}
	for row, depth := range b.Pos {
		if depth < 0 || int(depth) >= len(shifts) {
			return &device.IndexError{Op: "Batch", Operand: "Pos", Index: row, Value: depth, High: int32(len(shifts) - 1)}
		}
		shift := 0
		if depth > 0 && int(b.Start[row]) < e.layout.indexInSequence(row) {
			shift = shifts[depth-1] // in depth-first order, the latest row of that depth is the parent
		}
		var err error
		if shifts[depth], err = e.placeRow(to, row, int(depth), shift); err != nil {
			return err
		}
	}
	return e.feedFeatures()
}

// feedPassImages is feedImages for the chunks of a generation pass.
func (e *Engine) feedPassImages(in model.DecodeInputs, chunks []chunk) (err error) {
	to, row := e.beginRows(in.IDs, in.Images, in.Cos, in.Sin), 0
	for _, c := range chunks {
		for k := 0; k < len(c.tokens)+len(c.drafts) && err == nil; k, row = k+1, row+1 {
			c.shift, err = e.placeRow(to, row, c.pos+k, c.shift)
		}
	}
	for ; row < len(to.ids) && err == nil; row++ {
		_, err = e.placeRow(to, row, 0, 0)
	}
	if err != nil {
		return err
	}
	return e.feedFeatures()
}

// feedFeatures encodes each image of the staged runs once, and copies its features to their rows.
// The image that was encoded last comes first, so a prompt that spans several passes costs one encoding.
func (e *Engine) feedFeatures() error {
	s := &e.images
	t := &e.Plan.tower
	if len(s.runs) == 0 && !s.dirty {
		return nil
	}
	for _, features := range t.features {
		e.launchUnplanned(s.fills.next(device.Fill{Dst: e.at(features), N: int(features.Len)}))
	}
	s.dirty = len(s.runs) > 0
	images := s.distinct()
	if i := slices.IndexFunc(images, func(g imageGrid) bool { return g.first == s.encoded }); i > 0 {
		images = slices.Concat(images[i:i+1], images[:i], images[i+1:])
	}
	for _, g := range images {
		if err := e.encode(g); err != nil {
			return err
		}
		for _, r := range s.runs {
			if r.imageGrid != g {
				continue
			}
			for k, features := range t.features {
				ofImage, ofRows := e.runFeatures(r, t.encoded[k], features)
				e.launchUnplanned(s.copies.next(device.Copy{Src: ofImage, Dst: ofRows, N: int(ofRows.Len)}))
			}
		}
	}
	s.fills.used, s.copies.used = 0, 0
	return e.queues[Computing].Sync() // Locate runs on another stream
}

// distinct returns the images of the staged runs, in the order of their first rows.
func (s *imageState) distinct() (images []imageGrid) {
	for _, r := range s.runs {
		if !slices.Contains(images, r.imageGrid) {
			images = append(images, r.imageGrid)
		}
	}
	return images
}

// runFeatures returns a run's part of a tensor with a row for each token of its image, and of one with
// a row for each row of the batch.
func (e *Engine) runFeatures(r imageRun, image, rows device.Tensor) (ofImage, ofRows device.Tensor) {
	width := int64(e.Plan.Model.Hidden)
	n := int64(r.n) * width
	return e.at(image.Slice(int64(r.token)*width, n)), e.at(rows.Slice(int64(r.row)*width, n))
}

// encode leaves an image's features in towerPlan.encoded.
func (e *Engine) encode(g imageGrid) error {
	if g.first == e.images.encoded {
		return nil
	}
	e.images.encoded = 0
	restored, err := e.restoreFeatures(g)
	if err == nil && !restored {
		var pass *towerPass
		if pass, err = e.stageImage(g); err == nil {
			err = e.run(e.forwardProgram(pass, g))
		}
		if err == nil {
			err = e.storeFeatures(g)
		}
	}
	if err == nil {
		e.images.encoded = g.first
	}
	return err
}

// forgetFeatures must follow every change of the trainable weights, so that the last image is encoded again.
func (e *Engine) forgetFeatures() {
	if e.Plan.hasTowerUnits() {
		e.images.encoded = 0
	}
}

// stageImage stages the inputs of the smallest pass of the tower that holds an image.
func (e *Engine) stageImage(g imageGrid) (*towerPass, error) {
	t := &e.Plan.tower
	i := len(t.passes) - 1
	for t.passes[i].tokens < g.tokens() {
		i--
	}
	pass := &t.passes[i]
	host := pass.in
	for _, f := range t.Fields(&host, pass.tokens) {
		*f.Tensor = e.mail(*f.Tensor)
	}
	t.Stage(host, g.rows, g.columns)
	return pass, e.readPatches(g.first, host.Patches.F32()[:t.Patches(g.tokens())*t.PatchLen()])
}

// readPatches fills dst with an image's patches. It saves them for a backward pass, so that a batch decodes each image once.
func (e *Engine) readPatches(first int32, dst []float32) error {
	s := &e.images
	if saved, ok := s.saved[first]; ok {
		copy(dst, saved)
		return nil
	}
	e.flight.decodesImage.Store(true)
	err := s.source.Patches(first, dst)
	e.flight.decodesImage.Store(false)
	if err == nil && len(dst) <= len(s.unsaved) {
		n := copy(s.unsaved, dst)
		s.saved[first] = s.unsaved[:n]
		s.unsaved = s.unsaved[n:]
	}
	return err
}
