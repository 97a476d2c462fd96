package gpucheck

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// generationOptions is passShape.options with the model's whole vocabulary, and without drafts.
func (s passShape) generationOptions(sizes Sizes) (fsdp.Options, error) {
	o, err := s.frozenModel()
	o.Decoding = fsdp.Decoding{Seqs: s.slots, CacheLen: s.context + sizes.Warm + sizes.Timed, Prefill: s.context}
	return o, err
}

// timeGeneration times batched generation from end to end: the batcher, the passes, sampling and the downloads.
func timeGeneration(ctx context.Context, c *check, g *gpu, l roofline, s passShape) error {
	o, err := s.generationOptions(c.Sizes)
	if err != nil {
		return err
	}
	table := c.table("Generation from end to end with "+s.describe(o), Column{"sampler", Text}, Column{"time per pass", Second}, Column{"fraction of roofline", Share})
	table.Note = fmt.Sprintf("The vocabulary has %s, and the host's work is included. Random weights give flat logits, the slowest case for top-p.",
		text.Count(o.Model.Vocab, "token"))
	return withTrainer(o, g.Device, fsdp.Comms{}, func(t *trainer) error {
		var bound float64
		for _, step := range t.engine.Plan.Decode.Steps {
			seconds, _ := l.minSeconds(o.Type, step.Op.Cost())
			bound += seconds
		}
		for _, sampler := range []struct {
			name        string
			temperature float32
		}{{"greedy", 0}, {"top-p 0.95", 0.8}} {
			seconds, err := timeReplies(ctx, c.Sizes, t.engine, sampler.temperature)
			if err != nil {
				return err
			}
			table.add(sampler.name, seconds, bound/seconds)
		}
		return nil
	})
}

// timeReplies fills all slots in one pass, and returns the mean seconds of the decoding passes after the warm-up.
func timeReplies(ctx context.Context, sizes Sizes, e *fsdp.Engine, temperature float32) (float64, error) {
	prompts := make([][]int32, e.Plan.Decoding.Seqs)
	for i := range prompts {
		prompts[i] = make([]int32, e.Plan.Decoding.Prefill)
		prompts[i][0] = int32(i) // so that they share no prefix
	}
	source := func() [][]int32 {
		all := prompts
		prompts = nil
		return all
	}
	random := rand.New(rand.NewPCG(3, 5))
	sampling := fsdp.Sampling{Temperature: temperature, TopP: 0.95, Uniform: func(int, int) float32 { return random.Float32() }}
	var starts []time.Time // of each pass, and then the end
	err := e.SampleFrom(source, sampling, func(int, fsdp.Draw) bool { return true }, func() bool {
		starts = append(starts, time.Now())
		return ctx.Err() == nil
	})
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return 0, err
	}
	first, end := 1+sizes.Warm, len(starts)-1
	if end != first+sizes.Timed {
		return 0, fmt.Errorf("generation took %d passes, want %d; its logits may not be finite", end, first+sizes.Timed)
	}
	return starts[end].Sub(starts[first]).Seconds() / float64(sizes.Timed), nil
}
