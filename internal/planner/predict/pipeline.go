package predict

import (
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
)

// MinPipelineGain is the predicted speedup of training plus generation from which a search chooses
// the pipeline. Its shifts are not overlapped and every tick waits for the slowest rank, so
// stragglers, which the prediction omits, cost it more than the other strategies.
const MinPipelineGain = 1.25

// withPipeline appends the best pipeline to the data-parallel candidates, if the settings allow one.
// Choose passes it over unless it gains MinPipelineGain, or is the only plan that fits.
func (s Search) withPipeline(all []Candidate) ([]Candidate, error) {
	if !s.Free.Has(Strategy) {
		return all, nil
	}
	// A full plan of every stage is slow to build, so only a pipeline that wins as a sketch gets one.
	rough, other := s, Choose(all)
	rough.rough = true
	c, t, err := rough.bestPipeline(other)
	if err != nil || c.Plan == nil {
		return all, err
	}
	if list := s.rankPipeline(all, c); s.rough || list[len(all)].passedOver {
		return list, nil
	}
	c = t.evaluate(fsdp.FullestPlan, c.Plan.Options)
	if err = t.err; err == nil && !c.headroom {
		c, _, err = s.bestPipeline(other)
	}
	if err != nil {
		return nil, err
	}
	return s.rankPipeline(all, c), nil
}

// bestPipeline returns the best candidate over PipelineMeshes with its tuner, or zero values if the
// pipeline rejects the settings. It adds offloading or a later mesh only if that could beat other.
func (s Search) bestPipeline(other Candidate) (best Candidate, source *tuner, _ error) {
	var rival Candidate
	if other.headroom {
		rival = Candidate{Plan: other.Plan, cautious: Prediction{Step: other.rank() / MinPipelineGain}, penalty: 1}
	}
	s.Base.Strategy = fsdp.Pipeline
	for _, s.Base.Mesh = range s.PipelineMeshes {
		// A shorter ring has a smaller bubble, but needs more memory and no less compute.
		hopeless := best.Plan != nil && (!best.headroom || best.Prediction.Compute*minGain > rival.rank())
		if hopeless || s.Base.CheckPipeline() != nil {
			continue
		}
		t := newTuner(s)
		if best.Plan != nil {
			t.rival = rival
		}
		for _, offload := range t.Free.offloads(t.Base) {
			t.tune(offload)
			t.rival = rival
		}
		if best.Plan == nil {
			t.fallBack()
		}
		if t.err != nil {
			return best, nil, t.err
		}
		if t.best.Plan != nil {
			best, source = t.best, t
		}
		if best.headroom && best.beats(rival) {
			rival = best
		}
	}
	return best, source, nil
}

// rankPipeline returns all followed by the pipeline c, which is marked if Choose must pass it over.
func (s Search) rankPipeline(all []Candidate, c Candidate) []Candidate {
	n, other := len(all), Choose(all)
	list := append(slices.Clone(all), c)
	wins := func() bool { return c.headroom && list[n].rank()*MinPipelineGain <= Choose(list[:n]).rank() }
	if s.Generation != nil && c.Plan.Decoding.Seqs > 0 && wins() {
		s.priceGeneration(list)
	}
	if wins() || c.Fits && !other.Fits {
		return list
	}
	c.passedOver = true
	return append(slices.Clone(all), c)
}

// forPipeline removes the settings that a pipeline rejects or ignores, if that is Base's strategy.
func (s Search) forPipeline() Search {
	if s.Base.Strategy == fsdp.Pipeline {
		s.Free &^= OffloadActivations | KeepWeights | KeepStepWeights | Prefetch | Mesh
		if s.Base.Adapter != nil { // its optimizer state is small, and it has no tables to exchange
			s.Free &^= Offload | Overlap | LateReduce
		}
	}
	return s
}

// blockStride returns the step in which counts of blocks are searched. In a pipeline, only a block
// for every stage relieves the fullest one.
func blockStride(o *fsdp.Options) int {
	if o.Strategy == fsdp.Pipeline {
		return o.Mesh.Along(fsdp.Within)
	}
	return 1
}
