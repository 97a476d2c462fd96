package predict

import (
	"cmp"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// evaluation identifies a sketch or a full plan.
type evaluation struct {
	variant
	full bool
}

// plan evaluates o in full, unless the search is rough, or the sketch shows by now that it is too large.
func (t *tuner) plan(o fsdp.Options) Candidate {
	if sketch, ok := t.evaluated[evaluation{t.keyOf(o), false}]; ok && sketch.headroom && !t.fellBack {
		if sketch = t.withKnownGeneration(sketch); !sketch.headroom {
			return sketch
		}
	}
	return t.evaluate(o, !t.rough)
}

// sketch evaluates a sketch of o, and notes it for later stages if it needs more memory or is a seed.
func (t *tuner) sketch(o fsdp.Options) Candidate {
	if !overlapMatters(&o) {
		o.Overlap = t.Base.Overlap
	}
	c, ok := t.sketches[t.keyOf(o)]
	if ok {
		return c
	}
	if c = t.evaluate(o, false); c.Plan != nil {
		c = t.withKnownGeneration(c)
		if !c.headroom && !t.adjusted(&o) {
			t.misses = append(t.misses, c)
		}
		if t.isSeed(&o) {
			t.seeds = append(t.seeds, c)
		}
	}
	t.sketches[t.keyOf(o)] = c
	return c
}

// keyOf returns the variant of o with the prefill passes that evaluate gives it.
func (t *tuner) keyOf(o fsdp.Options) variant { return variantOf(withWidePrefill(o)) }

// withWidePrefill returns o with the prefill passes that a run chooses if they fit: wide ones on a GPU.
func withWidePrefill(o fsdp.Options) fsdp.Options {
	if o.GPU {
		o.Decoding = o.Decoding.ForGPU()
	}
	return o
}

// evaluate measures o in full or as a sketch. It returns the zero value after an error, or if the budget is used up.
// Only fallBack tries narrow prefill passes: before it, a plan that is so close to the limit is rejected anyway.
func (t *tuner) evaluate(o fsdp.Options, full bool) Candidate {
	o = withWidePrefill(o)
	c := t.evaluateOnce(o, full)
	if narrow := t.Base.Decoding.Prefill; t.fellBack && c.Plan != nil && !c.Fits && o.Decoding.Prefill > narrow {
		o.Decoding.Prefill = narrow
		return t.evaluateOnce(o, full)
	}
	return c
}

func (t *tuner) evaluateOnce(o fsdp.Options, full bool) Candidate {
	key := evaluation{variantOf(o), full}
	if c, ok := t.evaluated[key]; ok {
		c.Plan = withoutPrograms(c.Plan) // a copy, which restorePrograms may change
		return c
	}
	if !t.fellBack && !t.budget.spend(full) { // a search must end with some plan
		return Candidate{}
	}
	m, err := t.measure(o, full)
	if err != nil {
		t.err = cmp.Or(t.err, err)
		return Candidate{}
	}
	c := t.withFill(Candidate{
		Plan: m.plan, Prediction: m.prediction, cautious: m.cautious, state: m.state,
		penalty: t.penalty(&o), offloads: o.Offload != t.Base.Offload, sketched: !full,
	})
	if !c.headroom && m.generationBytes > 0 {
		t.generation[generationKey(o)] = m.generationBytes
	}
	remembered := c
	remembered.Plan = withoutPrograms(c.Plan)
	t.evaluated[key] = remembered
	return c
}

// generationKey returns the settings of o on which the memory of generation depends.
func generationKey(o fsdp.Options) variant {
	return variant{
		decoding: o.Decoding, prefetch: o.Prefetch, offload: o.Offload, keepStepWeights: o.KeepStepWeights, overlap: o.Overlap,
	}
}

// withKnownGeneration returns a copy of the sketch c, with the memory that a full plan has shown its generation to need.
// A sketch underestimates that, and no other recomputation or micro-batch would lower it.
func (t *tuner) withKnownGeneration(c Candidate) Candidate {
	c.Plan = withoutPrograms(c.Plan)
	c.Plan.Arenas[device.Local].Bytes += max(t.generation[generationKey(c.Plan.Options)]-localTail(c.Plan), 0)
	return t.withFill(c)
}

func (s Search) withFill(c Candidate) Candidate {
	c.fill = s.fill(c.Plan)
	c.Fits, c.headroom = c.fill <= 1, c.fill <= s.maxFill()
	return c
}

// restorePrograms builds c's plan again if it has no programs, which only a tuner's result needs.
func (t *tuner) restorePrograms(c Candidate) {
	if c.Plan == nil || c.Plan.Units != nil {
		return
	}
	level := fullPlan
	if c.sketched {
		level = wholeSketch
	}
	p, err := t.build(c.Plan.Options, level)
	if err != nil {
		t.err = cmp.Or(t.err, err)
		return
	}
	*c.Plan = *p
}
