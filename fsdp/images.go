package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/vision"
	"github.com/gofsdp/gofsdp/model"
)

// With Options.Images, every rank holds the whole frozen vision encoder, the tower. Before a
// micro-batch or a generation pass, the engine runs it on each image, without any collective, and copies
// the features to the image's rows of a buffer that the embedding lookup adds. RoPE's tables then
// have one row for each row of the batch, which the host fills with the image rows' positions.
//
// This file has the plan's part; images_feed.go has the engine's.

// Images adds a frozen vision encoder to a plan. The zero value plans none.
type Images struct {
	Vision    model.Vision
	MaxTokens int // of the largest image
	// RowShare is the expected share of image rows in a sequence or, for a run on prompts, in a prompt.
	// Only estimates read it; see Plan.VisionPasses.
	RowShare float64

	// Train trains the encoder and its mergers: the modules that Options.Adapter has for them, or without
	// an adapter all their parameters, which are then part of Options.Trainable.
	Train bool
	// LRFactor is the encoder's learning rate over Hyper.LR. 0 means 1.
	LRFactor float64
}

// The rows of Memory for Options.Images.
const (
	VisionWeights Kind = "vision encoder (frozen)"
	ImageFeatures Kind = "image features"
)

// deepstackCut labels the steps of ringBuilder.gatherDeepstack.
const deepstackCut = "deepstack.gather"

// towerPlan is the part of a plan that encodes images.
type towerPlan struct {
	vision.Tower
	weights map[string]device.Tensor
	passes  []towerPass // by descending size

	rowNumbers device.Tensor   // I32: 0, 1, 2, ...
	encoded    []device.Tensor // by output of the tower, [MaxTokens,Hidden]: the last image's features
	features   []device.Tensor // by output, [rows,Hidden]: those of the current batch or pass
}

// towerPass encodes one image of up to that many tokens.
type towerPass struct {
	prog   Program
	tokens int
	in     vision.Inputs
}

func (o *Options) hasImages() bool { return o.Images.MaxTokens > 0 }

func (o *Options) checkImages() error {
	switch v := o.Images.Vision; {
	case o.Images == Images{}:
	case o.Images.MaxTokens < 1 || v.Layers < 1 || v.Heads < 1:
		return fmt.Errorf("fsdp: Images needs a model.Vision from ParseVision and a positive MaxTokens: %+v", o.Images)
	case v.Outputs() > min(1+model.MaxDeepstack, o.Model.Layers):
		return fmt.Errorf("fsdp: %d deepstack mergers are too many for a decoder of %d blocks", v.Outputs()-1, o.Model.Layers)
	}
	return nil
}

// ropePairs returns the width of RoPE's tables.
func (o *Options) ropePairs() int {
	row, _ := o.Model.RopeTables(1)
	return len(row)
}

// towerBuffers adds the tower's weights, inputs and outputs, and the sizes of its passes.
func (p *Plan) towerBuffers() {
	t, largest := &p.tower, p.Images.MaxTokens
	t.Tower = vision.Tower{Vision: p.Images.Vision, Out: p.Model.Hidden, Type: p.Type, GPU: p.GPU}
	t.weights = map[string]device.Tensor{}
	for _, w := range t.Weights() {
		t.weights[w.Name] = p.keep("vision "+w.Name, VisionWeights, w.Type, w.Len())
	}
	rows := max(p.Seqs*p.SeqLen, p.Decoding.Seqs*p.Decoding.Prefill)
	t.rowNumbers = p.indexTable("row numbers", max(rows, t.Patches(largest)), func(i int) int { return i })
	for i := range t.Outputs() {
		t.encoded = append(t.encoded, p.keep(fmt.Sprintf("features %d of the last image", i), ImageFeatures, p.Type, largest*p.Model.Hidden))
		t.features = append(t.features, p.keep(fmt.Sprintf("features %d of the image rows", i), ImageFeatures, p.Type, rows*p.Model.Hidden))
	}
	var fields []field
	for _, f := range t.Fields(&vision.Inputs{}, largest) {
		fields = append(fields, field{name: f.Name, typ: f.Type, n: f.Len})
	}
	staged := p.exchange("image", Inputs, fields...)
	for _, tokens := range towerSizes(largest) {
		pass := towerPass{tokens: tokens}
		for i, f := range t.Fields(&pass.in, tokens) {
			*f.Tensor = staged[i].Slice(0, int64(f.Len))
		}
		t.passes = append(t.passes, pass)
		if p.sketch { // the largest bounds the memory
			break
		}
	}
}

// towerSizes returns the tokens of the tower's passes, descending. With four for each power of
// two, padding averages a tenth of an image.
func towerSizes(largest int) []int {
	sizes := []int{largest}
	for n := largest; n > max(largest/16, 4); sizes = append(sizes, n) {
		step := 1
		for 8*step < n {
			step *= 2
		}
		n = (n - 1) / step * step
	}
	return sizes
}

// towerPrograms emits the tower's passes.
func (p *Plan) towerPrograms() {
	t := &p.tower
	for i := range t.passes {
		pass := &t.passes[i]
		pass.prog = p.program(fmt.Sprintf("vision encoder (%d tokens)", pass.tokens), func(b *builder) {
			for _, f := range t.Fields(&pass.in, pass.tokens) {
				b.upload(*f.Tensor)
			}
			t.Forward(b, t.weights, pass.in, t.rowNumbers.Slice(0, int64(t.Patches(pass.tokens))), firstRows(t.encoded, pass.tokens, p.Model.Hidden))
		})
	}
}

// VisionPasses estimates the vision encoder's work for that many rows of sequences or prompts, as if all
// images had the largest size. prog is nil if no image is expected.
func (p *Plan) VisionPasses(rows int) (prog *Program, times float64) {
	if p.Images.RowShare == 0 {
		return nil, 0
	}
	largest := &p.tower.passes[0]
	return &largest.prog, p.Images.RowShare * float64(rows) / float64(largest.tokens)
}

func firstRows(tensors []device.Tensor, rows, width int) (list []device.Tensor) {
	for _, t := range tensors {
		list = append(list, t.Slice(0, int64(rows*width)))
	}
	return list
}

// towerPassOf returns the pass whose program is prog, or nil.
func (p *Plan) towerPassOf(prog *Program) *towerPass {
	for i := range p.tower.passes {
		if pass := &p.tower.passes[i]; prog == &pass.prog {
			return pass
		}
	}
	return nil
}

// towerAccess returns the verifier's rules for a pass of the tower.
func (p *Plan) towerAccess(pass *towerPass) (d accessRules) {
	t := &p.tower
	for _, w := range t.weights {
		d.reads = append(d.reads, p.span(w))
	}
	for _, f := range t.Fields(&pass.in, pass.tokens) {
		d.reads, d.writes = append(d.reads, p.span(p.mail(*f.Tensor)), p.span(*f.Tensor)), append(d.writes, p.span(*f.Tensor))
	}
	for _, out := range firstRows(t.encoded, pass.tokens, p.Model.Hidden) {
		d.writes = append(d.writes, p.span(out))
	}
	return d
}

// imageRows returns the image features and the row numbers, which serve as positions, for a training batch
// or a generation pass. Both have as many rows as the argument, a mask that marks the text tokens.
func (p *Plan) imageRows(text device.Tensor) (m model.ImageRows, pos device.Tensor) {
	features := firstRows(p.tower.features, int(text.Len), p.Model.Hidden)
	m = model.ImageRows{Text: text, Features: features[0]}
	copy(m.Deepstack[:], features[1:])
	return m, p.tower.rowNumbers.Slice(0, text.Len)
}

// gatherDeepstack all-gathers the stages' deepstack features, because a block's owner adds them to
// every micro-batch. The result returns a home stage's.
func (r ringBuilder) gatherDeepstack(own model.ImageRows) func(home int) model.ImageRows {
	var all [model.MaxDeepstack]device.Tensor
	for i, features := range own.Deepstack {
		if !features.Absent() {
			all[i] = r.Value("deepstack features of all stages", features.Type, r.plan.stages()*int(features.Len))
			part := r.plan.ownPart(all[i])
			r.Emit(deepstackCut, &device.Copy{Src: features, Dst: part, N: int(part.Len)})
			r.communicate(deepstackCut, &collective.AllGather{Own: part, Data: all[i], Name: fmt.Sprint("deepstack features ", i)}, "Data")
		}
	}
	return func(home int) (m model.ImageRows) {
		for i, features := range own.Deepstack {
			m.Deepstack[i] = all[i].Slice(int64(home)*features.Len, features.Len)
		}
		return m
	}
}
