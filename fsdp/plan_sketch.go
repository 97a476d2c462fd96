package fsdp

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// Sketch returns an optimistic outline of a training plan, several times faster than
// NewPlan, for comparing many options. It cannot be run: buffers have no addresses, and
// steps wait for their inputs but not for reused memory. Its arena sizes are lower
// bounds, usually within 2% of the plan's. For a Pipeline it outlines FullestPlan, from only
// the stages that differ in their blocks. With adapters and rollouts, Micro[1] also stands for an empty Micro[0].
func Sketch(o Options) (*Plan, error) { return sketchStages(o, sketched) }

// SketchTraining is a quicker Sketch for comparing training settings. It omits the passes of generation,
// but not its KV caches and other lasting buffers.
func SketchTraining(o Options) (*Plan, error) { return sketchStages(o, sketchedTraining) }

// detail is how much of a plan is emitted.
type detail int

const (
	complete         detail = iota
	largestPasses           // generation has only Prefill and Decode, which bound its memory
	sketched                // see Sketch
	sketchedTraining        // see SketchTraining
)

func sketchStages(o Options, level detail) (*Plan, error) {
	if !o.usesRing() {
		return sketchRank(o, level)
	}
	// Stages whose spread blocks differ only in order train about equally fast. With long caches, however,
	// a decoding tick takes as long as its attention block, so the others are sketched without training.
	training := o.distinctStages(!o.SpreadBlocks)
	stages := training
	if level != sketchedTraining && o.Decoding.Seqs > 0 {
		stages = slices.DeleteFunc(o.distinctStages(true), func(stage int) bool {
			return !slices.Contains(training, stage) && slices.Equal(o.blockTypes(stage), o.blockTypes(0))
		})
	}
	return fullestStage(o, stages, func(o Options) (*Plan, error) {
		if !slices.Contains(training, o.Rank) {
			o.Train = false
			o.Eval = false
		}
		return sketchRank(o, level)
	})
}

// sketchesRollouts reports whether p is a sketch of training on its own samples.
func (p *Plan) sketchesRollouts() bool {
	return p.sketch && p.Decoding.Sample && (p.RowWeights || p.KnownRowWeights)
}

// omitsFirstMicro reports whether Micro[1] stands for Micro[0], which halves the cost of a sketch.
// They differ only in how they gather the adapters and begin their gradients.
func (p *Plan) omitsFirstMicro() bool {
	return p.sketchesRollouts() && p.Adapter != nil && !p.hasDecoderParts() && p.VariableBatch && p.accumulates()
}

func sketchRank(o Options, level detail) (*Plan, error) {
	p, err := emitPlan(o, level)
	if err != nil {
		return nil, err
	}
	p.placePersistent()
	all := p.lives()
	for m, lives := range all {
		p.Arenas[m].Bytes += mostAlive(lives)
	}
	top := p.Arenas[device.Local].Scratch
	if p.sketchesRollouts() { // their caches fill the memory, so the passes' activations below them count
		top += mostAlive(slices.DeleteFunc(all[device.Local], func(l life) bool { return int(l.buf) <= p.trainingBuffers }))
	}
	p.placeTransient(top)
	p.orderByDataFlow()
	return p, nil
}

// bufferWrite is a step's write to a range of a buffer.
type bufferWrite struct {
	span
	step, previous int // previous is the buffer's write before this one
	stream         Stream
	streams        uint8 // a bit for the stream of this write, and of each earlier one of the program to the buffer
}

// orderByDataFlow makes each step wait for the steps on other streams that wrote its operands.
func (p *Plan) orderByDataFlow() {
	writes, latest := append(writePool.get(), bufferWrite{}), make([]int, len(p.Buffers)+1)
	var operands []device.Operand
	for _, prog := range p.Programs() {
		first := len(writes)
		for i := range prog.Steps {
			s := &prog.Steps[i]
			own := uint8(1) << s.Stream
			operands = device.AppendOperands(operands[:0], s.Op)
			for _, o := range operands {
				r := span{o.T.Off, o.T.Off + o.T.Bytes()}
				previous := latest[o.T.Buf]
				if previous < first {
					previous = 0
				}
				for at := previous; writes[at].streams&^own != 0; at = writes[at].previous {
					w := &writes[at]
					if w.from < r.to && r.from < w.to && w.stream != s.Stream && !slices.Contains(s.Waits, w.step) {
						s.Waits = append(s.Waits, w.step)
					}
					if w.from <= r.from && r.to <= w.to {
						break // that writer already waits for the earlier ones
					}
				}
				if o.Access&device.Write != 0 {
					writes = append(writes, bufferWrite{r, i, previous, s.Stream, writes[previous].streams | own})
					latest[o.T.Buf] = len(writes) - 1
				}
			}
		}
	}
	writePool.put(writes)
}

// HeadChunkRows returns the rows in one chunk of logits, after defaults and limits.
func (o *Options) HeadChunkRows() int { return o.headRows() }
