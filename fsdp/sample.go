package fsdp

import (
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/device"
)

// Draw is a token that the device has sampled; see device.Sample.
type Draw struct {
	Token            int32   // −1 if the logits were not finite
	LogProb, Entropy float32 // in nats
}

// Sample is Generate with sampling on the device, which needs Decoding.Sample. A temperature of 0 is greedy.
//
// uniform returns the number in [0,1) that selects a prompt's next token, and may be called more than
// once for it. next receives that token, and returns false to end the sequence; a Token of −1 also ends it.
// Sample uses no drafts; see SampleAhead.
func (e *Engine) Sample(
	prompts [][]int32, temperature float32, uniform func(prompt int) float32, next func(prompt int, d Draw) (more bool), proceed func() bool,
) error {
	return e.sample(prompts, temperature, nil, func(prompt, _ int) float32 { return uniform(prompt) }, next, proceed)
}

// SampleAhead is Sample with the drafts of Decoding.LogitRows. uniform returns the number for
// the token that comes ahead positions after a prompt's next one.
func (e *Engine) SampleAhead(
	prompts [][]int32, temperature float32, uniform func(prompt, ahead int) float32, next func(prompt int, d Draw) (more bool), proceed func() bool,
) error {
	return e.sample(prompts, temperature, e.gen.drafts.drafter, uniform, next, proceed)
}

func (e *Engine) sample(
	prompts [][]int32, temperature float32, drafts drafter, uniform func(prompt, ahead int) float32, next func(int, Draw) bool, proceed func() bool,
) error {
	if !e.Plan.Decoding.Sample {
		return errors.New("fsdp: the plan has no Decoding.Sample")
	}
	if !(temperature >= 0) {
		return fmt.Errorf("fsdp: the temperature is %v, want 0 or more", temperature)
	}
	gen := &e.Plan.gen
	e.mail(gen.temperature).F32()[0] = temperature
	numbers := e.mail(gen.uniform).F32()
	return e.runBatches(sourceOf(prompts), drafts, proceed, func(b *batcher, pass int, chunks []chunk) error {
		for k, c := range chunks {
			prompt := b.slots[c.slot].prompt
			numbers[k] = uniform(prompt, 0)
			for i := range c.drafts {
				numbers[c.draftResult+i] = uniform(prompt, 1+i)
			}
		}
		if err := e.forward(pass, chunks); err != nil {
			return err
		}
		token, logProb, entropy := splitDraws(e.mail(gen.passes[pass].result))
		var d Draw
		load := func(result int) bool {
			d = Draw{token.I32()[result], logProb.F32()[result], entropy.F32()[result]}
			return d.Token >= 0
		}
		for k, c := range chunks {
			b.consume(k, c, load, func(prompt int) (int32, bool) { return d.Token, next(prompt, d) && d.Token >= 0 })
		}
		return nil
	})
}

// drawFields is the number of 32-bit fields of a Draw.
const drawFields = 3

// splitDraws returns the outputs of device.Sample, which share one tensor so that one copy downloads them.
func splitDraws(draws device.Tensor) (token, logProb, entropy device.Tensor) {
	n := draws.Len / drawFields
	token, logProb, entropy = draws.Slice(0, n), draws.Slice(n, n), draws.Slice(2*n, n)
	logProb.Type, entropy.Type = device.F32, device.F32
	return token, logProb, entropy
}

// sample emits the sampling of a pass's logits, and returns its draws.
func (b *builder) sample(logits device.Tensor) device.Tensor {
	gen, vocab := &b.plan.gen, b.plan.Model.Vocab
	rows := int(logits.Len) / vocab
	op := &device.Sample{
		Logits: logits, Temperature: gen.temperature, Uniform: gen.uniform.Slice(0, int64(rows)),
		Parts: b.Value("head.sample.parts", device.F32, device.SampleParts(rows, vocab)), Rows: rows, Vocab: vocab,
	}
	draws := gen.draws.Slice(0, int64(drawFields*rows))
	op.Token, op.LogProb, op.Entropy = splitDraws(draws)
	b.Emit("head.sample", op)
	return draws
}
