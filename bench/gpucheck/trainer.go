package gpucheck

import (
	"errors"
	"math"
	"math/rand/v2"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
	"github.com/gofsdp/gofsdp/internal/train"
)

// trainer is an engine that trains on a fixed stream of random tokens. Each micro-batch is split over the ranks in
// order, so one rank with all sequences gets the same data.
type trainer struct {
	engine  *fsdp.Engine
	rng     *rand.Rand
	batch   fsdp.Batch
	trained []int // the rows that have a target
	steps   int
	skewed  bool // sequences end early; see skewedRows
}

// newTrainer returns a trainer with random weights. It is a collective call: all ranks must make it.
func newTrainer(plan *fsdp.Plan, d device.Device, comms fsdp.Comms) (*trainer, error) {
	e, err := fsdp.NewEngine(plan, d, comms)
	if err != nil {
		return nil, err
	}
	if err = errors.Join(setAdapter(e), setImages(e)); err == nil {
		err = train.SetWeights(e, nil, 1)
	}
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	t := &trainer{engine: e, rng: rand.New(rand.NewPCG(1, 5)), skewed: plan.SkipPadding}
	t.layOutBatch()
	return t, nil
}

// setAdapter gives all adapter matrices random values. With LoRA's usual zero B, the first steps
// would hardly depend on the adapter.
func setAdapter(e *fsdp.Engine) error {
	if e.Plan.Adapter == nil {
		return nil
	}
	rng := rand.New(rand.NewPCG(2, 5))
	for _, tensor := range e.Plan.Adapter.Tensors(e.Plan.Model.Hidden) {
		values := make([]float32, tensor.Len())
		for i := range values {
			values[i] = float32(0.05 * rng.NormFloat64())
		}
		first, n := e.Owned(tensor.Name)
		if err := e.WriteOwned(tensor.Name, first, values[first:][:n]); err != nil {
			return err
		}
	}
	return nil
}

// layOutBatch makes each sequence two documents or, with shared prefixes, a prefix without targets
// and the examples that share it.
func (t *trainer) layOutBatch() {
	p := t.engine.Plan
	n, third := p.Seqs*p.SeqLen, p.SeqLen/3
	b := fsdp.Batch{IDs: make([]int32, n), Targets: make([]int32, n), Start: make([]int32, n), Pos: make([]int32, n)}
	end := opcheck.SharedPrefix(p.SeqLen, third, third)
	for i := range n {
		at := i % p.SeqLen
		b.Targets[i], b.Pos[i] = -1, int32(at)
		switch {
		case at < third:
		case p.SharePrefixes:
			b.Pos[i] = int32(third + at%third)
		default:
			b.Start[i], b.Pos[i] = int32(third), int32(at-third)
		}
		if p.SharePrefixes {
			b.End = append(b.End, int32(end(at)))
		}
		if at > 0 && b.Pos[i] == b.Pos[i-1]+1 && (!p.SharePrefixes || at > third) {
			t.trained = append(t.trained, i-1)
		}
	}
	t.batch = b
}

// useOneDocument makes each sequence a single document, so that attention does all the work that its Cost counts.
func (t *trainer) useOneDocument() {
	for i := range t.batch.Pos {
		t.batch.Start[i], t.batch.Pos[i] = 0, int32(i%t.engine.Plan.SeqLen)
	}
}

// nextBatch draws a micro-batch for all ranks and returns this rank's part.
func (t *trainer) nextBatch(int, int) fsdp.Batch {
	p := t.engine.Plan
	tokens := make([]int32, p.Mesh.Size()*len(t.batch.IDs))
	for i := range tokens {
		// Skew towards low token IDs, so that the model has something to learn.
		u := t.rng.Float64()
		tokens[i] = int32(u * u * u * float64(p.Model.Vocab))
	}
	copy(t.batch.IDs, tokens[p.Rank*len(t.batch.IDs):])
	for seq := 0; p.Images.MaxTokens > 0 && seq < p.Seqs; seq++ {
		imagesOf(p).insert(t.batch.IDs[seq*p.SeqLen:])
	}
	for _, row := range t.trained {
		t.batch.Targets[row] = t.batch.IDs[row+1]
		if t.skewed && row%p.SeqLen >= skewedRows(t.steps, p.Rank*p.Seqs+row/p.SeqLen, p.SeqLen) {
			t.batch.Targets[row] = -1
		}
	}
	return t.batch
}

// stepResult is a step's mean loss and gradient norm.
type stepResult struct{ loss, norm float64 }

// step runs one optimizer step.
func (t *trainer) step() (stepResult, error) {
	p := t.engine.Plan
	s := fsdp.Stepper{Engine: t.engine, MicroBatches: p.MicroBatches, Clip: 1, Batch: t.nextBatch}
	all, err := s.Run(t.steps, len(t.trained)*p.MicroBatches*p.Mesh.Size(), 1e-3, false)
	t.steps++
	return stepResult{all.Loss, math.Sqrt(all.SquaredNorm)}, err
}

// tokenLosses returns the losses of this rank's targets in the last micro-batch.
func (t *trainer) tokenLosses() (losses []float64) {
	for _, row := range t.trained {
		losses = append(losses, float64(t.engine.Losses()[row]))
	}
	return losses
}
