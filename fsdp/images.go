package fsdp

import (
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// With Options.Images, every rank holds the whole vision encoder, the tower. Before a
// micro-batch or a generation pass, the engine runs it on each image, without any collective, and copies
// the features to the image's rows of a buffer that the embedding lookup adds. RoPE's tables then
// have one row for each row of the batch, which the host fills with the image rows' positions.
//
// This file has the options and the decoder's side. images_tower.go plans the tower, images_feed.go runs it,
// images_backward.go trains it, images_kept.go keeps its activations, and images_cache.go its outputs if it is frozen.

// Images adds a vision encoder to a plan. The zero value plans none.
type Images struct {
	Vision    model.Vision
	MaxTokens int // of the largest image
	// RowShare is the expected share of image rows in a sequence or, for a run on prompts, in a prompt.
	// Only estimates read it; see Plan.VisionPasses.
	RowShare float64

	// Train trains the encoder and its mergers: the modules that Options.Adapter has for them, or without
	// an adapter all their parameters, which are then part of Options.Trainable. Options.Parts makes exceptions.
	Train bool
	// LRFactor is the encoder's learning rate over Hyper.LR. 0 means 1.
	LRFactor float64
	// KeepBytes is the memory that the plan may add for a trained encoder's activations, so that the backward pass
	// need not repeat the forward pass. It is unused if it cannot hold the largest image's. It changes no result.
	KeepBytes int64
}

// The rows of Memory for Options.Images.
const (
	VisionWeights     Kind = "vision encoder (frozen)"
	ImageFeatures     Kind = "image features"
	VisionActivations Kind = "vision encoder (kept activations)"
)

// deepstackCut labels the steps of ringBuilder.gatherDeepstack.
const deepstackCut = "deepstack.gather"

func (o *Options) hasImages() bool { return o.Images.MaxTokens > 0 }

func (o *Options) checkImages() error {
	_, adapted := o.adapterModules()
	switch v := o.Images.Vision; {
	case o.Images == Images{}:
	case o.Images.MaxTokens < 1 || v.Layers < 1 || v.Heads < 1 || visionfamily.Of(v.Family) == visionfamily.Design{}:
		return fmt.Errorf("fsdp: Images needs a model.Vision from ParseVision and a positive MaxTokens: %+v", o.Images)
	case v.Outputs() > min(1+model.MaxDeepstack, o.Model.Layers):
		return fmt.Errorf("fsdp: %d deepstack mergers are too many for a decoder of %d blocks", v.Outputs()-1, o.Model.Layers)
	case !(o.Images.LRFactor >= 0):
		return fmt.Errorf("fsdp: invalid Images.LRFactor %g", o.Images.LRFactor)
	case o.Train && o.Adapter != nil && o.Images.Train != (len(adapted)+len(o.exceptions().Vision) > 0):
		return errors.New("fsdp: set Images.Train if, and only if, the adapter has modules of the vision encoder, or Parts trains some")
	}
	return nil
}

// ropePairs returns the width of RoPE's tables.
func (o *Options) ropePairs() int {
	row, _ := o.Model.RopeTables(1)
	return len(row)
}

// VisionPasses estimates the vision encoder's work for that many rows of sequences or prompts, as if all
// images had the largest size. prog is nil if no image is expected.
func (p *Plan) VisionPasses(rows int) (prog *Program, times float64) {
	if p.Images.RowShare == 0 {
		return nil, 0
	}
	largest := &p.tower.passes[0]
	return &largest.forward, p.Images.RowShare * float64(rows) / float64(largest.tokens)
}

// VisionBackwardPasses is VisionPasses for the further work of training the encoder. prog is nil if it is frozen.
func (p *Plan) VisionBackwardPasses(rows int) (prog *Program, times float64) {
	if prog, times = p.VisionPasses(rows); prog == nil || !p.trainsTower() {
		return nil, 0
	}
	largest := &p.tower.passes[0]
	if !p.keepsImages() {
		return &largest.backward, times
	}
	_, perMicroBatch := p.VisionPasses(p.Seqs * p.SeqLen)
	keptShare := float64(p.tower.kept.Bytes()) / float64(largest.kept.bytes) / perMicroBatch
	if keptShare >= 1 {
		return &largest.kept.backward, times
	}
	saving := 1 - float64(largest.kept.backward.Cost().FLOPs)/float64(largest.backward.Cost().FLOPs)
	return &largest.backward, times * (1 - keptShare*saving)
}

func firstRows(tensors []device.Tensor, rows, width int) (list []device.Tensor) {
	for _, t := range tensors {
		list = append(list, t.Slice(0, int64(rows*width)))
	}
	return list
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
