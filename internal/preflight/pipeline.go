package preflight

import (
	"fmt"
	"io"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
)

// pipelineSummary describes a run whose strategy is pipeline.
type pipelineSummary struct {
	Stages      int     `json:"stages"`
	FullestRank int     `json:"fullest_rank"` // the rank that the report describes
	IdleShare   float64 `json:"idle_share"`   // predicted
	Spread      bool    `json:"spread_blocks"`
}

// pipeline returns nil unless the run is a pipeline of several stages.
func (r *Report) pipeline() *pipelineSummary {
	if r.plan.Strategy != fsdp.Pipeline || r.plan.Mesh.Size() == 1 {
		return nil
	}
	return &pipelineSummary{
		Stages:      r.plan.Mesh.Along(fsdp.Within),
		FullestRank: r.plan.Rank,
		IdleShare:   r.chosen.Prediction.Idle / r.chosen.Prediction.Step,
		Spread:      r.plan.SpreadBlocks && predict.CanSpread(&r.plan.Options),
	}
}

func (r *Report) writePipeline(w io.Writer) {
	p, layers := r.pipeline(), r.plan.Model.Layers
	if p == nil {
		return
	}
	blocks := text.Count(layers/p.Stages, "block")
	if layers%p.Stages != 0 {
		blocks = fmt.Sprintf("%d or %d blocks", layers/p.Stages, layers/p.Stages+1)
	}
	if p.Spread {
		blocks += ", spread so that they share the KV caches"
	}
	compute := r.chosen.Prediction.Compute / r.chosen.Prediction.Step
	fmt.Fprintf(w, "pipeline: %d stages of %s; memory is that of rank %d, the fullest\n", p.Stages, blocks, p.FullestRank)
	fmt.Fprintf(w, "predicted step of the mean rank: %.0f%% compute, %.0f%% waiting for transfers, %.0f%% idle\n",
		100*compute, 100*max(1-compute-p.IdleShare, 0), 100*p.IdleShare)
}

// writePassedOver explains why strategy: auto did not choose a pipeline with a faster step.
func (r *Report) writePassedOver(w io.Writer) {
	for _, p := range r.predictions {
		if p.Strategy == fsdp.Pipeline && p.Step < r.chosen.Prediction.Step && (p.Fits == nil || *p.Fits) {
			fmt.Fprintf(w, "It chooses pipeline only if that leaves memory headroom, and training plus generation is at least %v times as fast, as predicted or at the midpoints of the ranges\n", predict.MinPipelineGain)
		}
	}
}

// plannedScaling returns the scaling section with the plan's strategy, which affects a GPU's overhead.
func (r *Report) plannedScaling() config.Scaling {
	s := r.cfg.Scaling
	s.Sharding.Strategy = string(r.plan.Strategy)
	return s
}

// dataParallel returns s with full_shard instead of pipeline, and thus with the other strategies' default mesh.
func dataParallel(s config.Scaling) config.Scaling {
	if s.Sharding.Strategy == string(fsdp.Pipeline) {
		s.Sharding.Strategy = string(fsdp.FullShard)
	}
	return s
}
