package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(func(o *device.Sample) contract { // the floors are as in headLossContract
		return contract{terms: min(o.Vocab, device.SampleChunk), floor: map[string]float64{"LogProb": 1, "Entropy": 1, "ModelLogProb": 1}}
	}, generator.sample)
	registerLarge(largeSample)
}

// Sample returns the sampling of logits, with one row for each uniform number, and blank outputs.
func (m Memory) Sample(logits device.Tensor, temperature float64, uniform ...float64) *device.Sample {
	typ := logits.Type
	rows := len(uniform)
	vocab := int(logits.Len) / len(uniform)
	return &device.Sample{
		Logits: logits, Temperature: m.Floats(typ, 1, func(int) float64 { return temperature }),
		Uniform: m.Floats(typ, rows, func(i int) float64 { return uniform[i] }), Parts: m.Blank(typ, device.SampleParts(rows, vocab)),
		Token: m.Blank(device.I32, rows), LogProb: m.Blank(typ, rows), Entropy: m.Blank(typ, rows), Rows: rows, Vocab: vocab,
	}
}

// WithTopP gives o the optional operands, and returns it.
func (m Memory) WithTopP(o *device.Sample, topP float64) *device.Sample {
	o.TopP = m.Floats(o.Logits.Type, 1, func(int) float64 { return topP })
	o.ModelLogProb = m.Blank(o.Logits.Type, o.Rows)
	return o
}

// sampleMargin is the minimum distance of a random case's uniform number from a boundary between
// tokens. No rounding closes it, so the tokens must be identical.
const sampleMargin = 1e-4

func (g generator) sample() device.Op {
	rows := g.size(g.between(1, 9), 4)
	vocab := g.size(g.oneOf(1, g.between(2, 150), g.between(1000, 1050), g.between(2000, 5000)), smallCount)
	logits, temperature := g.Normal(g.stat, rows*vocab, 0, 3), float64(g.size(g.oneOf(0, 3, 10, 15), 7))/10
	topP := float64(g.size(g.oneOf(50, 95, 100, 100), 90, 100)) / 100
	uniform := make([]float64, rows)
	for t := range uniform {
		row := g.WithTopP(g.Sample(logits.Slice(int64(t*vocab), int64(vocab)), temperature, 0), topP)
		tokenAt := func(offset float64) int32 {
			Set(row.Uniform, 0, uniform[t]+offset)
			if topP < 1 { // rounding may also move the end of the nucleus
				Set(row.TopP, 0, topP+offset)
			}
			row.Reference()
			return row.Token.I32()[0]
		}
		for stable := false; !stable; {
			uniform[t] = sampleMargin + (1-2*sampleMargin)*g.rng.Float64()
			stable = tokenAt(-sampleMargin) == tokenAt(sampleMargin)
		}
	}
	o := g.Sample(logits, temperature, uniform...)
	if topP < 1 {
		g.WithTopP(o, topP)
	}
	if g.small && uniform[0] < 0.5 { // a plan may have top-p without it
		o.ModelLogProb = device.Tensor{}
	}
	return o
}

// largeSample has Qwen3.5's vocabulary if it fits. The kernels accept any temperature and uniform numbers.
func largeSample(v Vectors) device.Op {
	vocab := min(248320, v.N)
	rows := v.N / vocab
	output := func(i int) device.Tensor { return v.Z.Slice(int64(i*rows), int64(rows)) }
	return &device.Sample{
		Logits: view(v.X, device.F32, rows*vocab), Temperature: view(v.X, device.F32, 1), Uniform: view(v.X, device.F32, rows),
		Parts: view(v.Y, device.F32, device.SampleParts(rows, vocab)),
		Token: view(output(0), device.I32, rows), LogProb: output(1), Entropy: output(2), Rows: rows, Vocab: vocab,
	}
}
