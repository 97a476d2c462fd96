package decode

import (
	"sync"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// maxTemperature keeps a temperature finite in float32. All tokens are equally likely long before it.
const maxTemperature = 1e30

// samplesOnDevice reports whether the logits can stay on the device. A plan for CPUs gives log-probabilities
// only at the sampler's temperature, and its top-p is slower than the host's.
func (g *Generator) samplesOnDevice() bool {
	p, s := g.Engine.Plan, &g.Sampler
	needsHost := s.Temperature > 0 && (s.TopP < 1 && !g.TopPOnDevice || g.SumLogProb && s.Temperature != 1)
	return p.GPU || p.Decoding.Sample && !needsHost
}

// sampling returns g's sampler for the engine. state returns a prompt's request and the length of its
// reply so far, and may be called concurrently.
func (g *Generator) sampling(state func(prompt int) (q Request, generated int)) fsdp.Sampling {
	if g.samplesOnDevice() {
		uniform := func(prompt, ahead int) float32 {
			q, generated := state(prompt)
			return float32(device.Random(q.Seed, 0, q.FirstDraw+uint64(generated+ahead)+1)>>40) / (1 << 24)
		}
		return fsdp.Sampling{
			Temperature: float32(min(max(g.Sampler.Temperature, 0), maxTemperature)),
			TopP:        float32(g.Sampler.TopP), Uniform: uniform,
		}
	}
	samplers := sync.Pool{New: func() any { return &Sampler{Temperature: g.Sampler.Temperature, TopP: g.Sampler.TopP} }}
	return fsdp.Sampling{OnHost: func(prompt int, logits []float32) fsdp.Draw {
		sampler := samplers.Get().(*Sampler)
		defer samplers.Put(sampler)
		q, generated := state(prompt)
		id, isFinite := sampler.draw(logits, q.Seed, q.FirstDraw+uint64(generated))
		switch {
		case !isFinite:
			return fsdp.Draw{Token: -1}
		case g.SumLogProb:
			return fsdp.Draw{Token: id, ModelLogProb: LogProb(logits, id)}
		}
		return fsdp.Draw{Token: id}
	}}
}

// appendDraw appends a result of g.sampling to r, the reply to request number i. It returns false if that ends r.
func (g *Generator) appendDraw(i int, q Request, r *Reply, d fsdp.Draw) (more bool) {
	if d.Token < 0 {
		r.Finish = NotFinite
		return false
	}
	if p := g.Engine.Plan; p.Decoding.Sample && g.samplesOnDevice() {
		r.LogProbs = append(r.LogProbs, d.LogProb)
		r.Entropies = append(r.Entropies, d.Entropy)
		if !p.GPU { // with SumLogProb, the temperature is then 1
			d.ModelLogProb = float64(d.LogProb)
		}
	}
	if g.SumLogProb {
		r.LogProb += d.ModelLogProb
	}
	return g.appendToken(i, q, r, d.Token)
}
