package fsdp

import (
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/parallel"
)

// Draw is a sampled token; see device.Sample.
type Draw struct {
	Token            int32   // −1 if the logits were not finite
	LogProb, Entropy float32 // in nats
	// ModelLogProb is the log-probability at temperature 1. The device gives it only with Options.GPU.
	ModelLogProb float64
}

// Sampling says how SampleFrom draws tokens.
type Sampling struct {
	Temperature float32 // 0 is greedy
	TopP        float32 // 1 keeps all tokens
	// Uniform returns the number in [0,1) that selects the token ahead positions after a prompt's next one.
	// It may be called more than once for a token.
	Uniform func(prompt, ahead int) float32
	// OnHost, if set, replaces the other fields, and works with any plan. It draws a prompt's next token, and
	// must not keep the logits. It is called for several prompts at once, but never during another callback.
	OnHost func(prompt int, logits []float32) Draw
}

// samplesOnDevice reports whether the passes end with sampling.
func (p *Plan) samplesOnDevice() bool { return p.Decoding.Sample || p.GPU }

// SampleFrom is GenerateFrom with sampling. On the device, that needs Decoding.Sample or Options.GPU.
// next receives a prompt's token, and returns false to end the sequence; a Token of −1 also ends it.
func (e *Engine) SampleFrom(source func() [][]int32, s Sampling, next func(prompt int, d Draw) (more bool), proceed func() bool) error {
	if s.OnHost != nil {
		return e.sampleOnHost(source, s.OnHost, next, proceed)
	}
	return e.sampleOnDevice(source, s, next, proceed)
}

func (e *Engine) sampleOnDevice(source func() [][]int32, s Sampling, next func(int, Draw) bool, proceed func() bool) error {
	gen := &e.Plan.gen
	switch {
	case gen.draws.Absent():
		return errors.New("fsdp: the plan has no Decoding.Sample")
	case !(s.Temperature >= 0):
		return fmt.Errorf("fsdp: the temperature is %v, want 0 or more", s.Temperature)
	}
	copy(e.mail(gen.sampler).F32(), []float32{s.Temperature, s.TopP})
	numbers := e.mail(gen.uniform).F32()
	return e.runBatches(source, e.gen.drafts.drafter, proceed, func(b *batcher, pass int, chunks []chunk) error {
		for k, c := range chunks {
			prompt := b.slots[c.slot].prompt
			numbers[k] = s.Uniform(prompt, 0)
			for i := range c.drafts {
				numbers[c.draftResult+i] = s.Uniform(prompt, 1+i)
			}
		}
		if err := e.forward(pass, chunks); err != nil {
			return err
		}
		out := e.Plan.sampleOutputs(e.mail(gen.passes[pass].result))
		var d Draw
		load := func(result int) bool {
			d = Draw{Token: out.Token.I32()[result], LogProb: out.LogProb.F32()[result], Entropy: out.Entropy.F32()[result]}
			if e.Plan.GPU {
				d.ModelLogProb = float64(out.ModelLogProb.F32()[result])
			}
			return d.Token >= 0
		}
		for k, c := range chunks {
			b.consume(k, c, load, func(prompt int) (int32, bool) { return d.Token, next(prompt, d) && d.Token >= 0 })
		}
		return nil
	})
}

// sampleOnHost draws the first token of all of a pass's sequences in parallel, and those after accepted drafts in turn.
func (e *Engine) sampleOnHost(
	source func() [][]int32, draw func(int, []float32) Draw, next func(int, Draw) bool, proceed func() bool,
) error {
	vocab, draws := e.Plan.Model.Vocab, make([]Draw, e.Plan.Decoding.Seqs)
	return e.runBatches(source, e.gen.drafts.drafter, proceed, func(b *batcher, pass int, chunks []chunk) error {
		logits, err := e.forwardLogits(pass, chunks)
		if err != nil {
			return err
		}
		drawRow := func(k int) { draws[k] = draw(b.slots[chunks[k].slot].prompt, logits[k*vocab:][:vocab]) }
		parallel.For(e.dev.Info().Threads, len(chunks), func(k int) {
			if b.needsToken(chunks[k]) {
				drawRow(k)
			}
		})
		for k := 0; k < len(chunks) && err == nil; k++ {
			d := &draws[k]
			load := func(result int) bool {
				if result != k {
					if err = e.downloadLogits(result, k); err != nil {
						return false
					}
					drawRow(k)
				}
				return d.Token >= 0
			}
			b.consume(k, chunks[k], load, func(prompt int) (int32, bool) { return d.Token, next(prompt, *d) && d.Token >= 0 })
		}
		return err
	})
}

// needsToken reports whether c reaches the end of its sequence. Call it before advance.
func (b *batcher) needsToken(c chunk) bool {
	s := &b.slots[c.slot]
	return s.original != nil || s.cached+len(c.tokens) == len(s.tokens)
}

// samplerFields returns the number of settings of device.Sample, and of its 32-bit results for each row.
// Only GPUs have ModelLogProb.
func (p *Plan) samplerFields() (settings, results int) {
	if p.GPU {
		return 2, 4
	}
	return 2, 3
}

// sampleOutputs returns an operation with only its outputs, which share one tensor so that one copy downloads them.
func (p *Plan) sampleOutputs(draws device.Tensor) device.Sample {
	_, results := p.samplerFields()
	n := draws.Len / int64(results)
	floats := draws
	floats.Type = device.F32
	op := device.Sample{Token: draws.Slice(0, n), LogProb: floats.Slice(n, n), Entropy: floats.Slice(2*n, n)}
	if p.GPU {
		op.ModelLogProb = floats.Slice(3*n, n)
	}
	return op
}

// sample emits the sampling of a pass's logits, and returns its draws.
func (b *builder) sample(logits device.Tensor) device.Tensor {
	p, gen := b.plan, &b.plan.gen
	rows := int(logits.Len) / p.Model.Vocab
	_, results := p.samplerFields()
	draws := gen.draws.Slice(0, int64(results*rows))
	op := p.sampleOutputs(draws)
	op.Logits = logits
	op.Rows = rows
	op.Vocab = p.Model.Vocab
	op.Uniform = gen.uniform.Slice(0, int64(rows))
	op.Parts = b.Value("head.sample.parts", device.F32, device.SampleParts(rows, op.Vocab))
	op.Temperature = gen.sampler.Slice(0, 1)
	op.TopP = gen.sampler.Slice(1, 1)
	b.Emit("head.sample", &op)
	return draws
}
