package runner

import (
	"cmp"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

// recordDrafts notes in the record that a plan has drafts, if it does, and adds to their counts.
func (r *registeredRank) recordDrafts(plan *fsdp.Plan, computed, accepted int64) {
	if plan.Decoding.LogitRows == 0 {
		return
	}
	d := *cmp.Or(r.rec.Drafts, &record.Drafts{}) // a copy, because a sent record may share the pointer
	d.LogitRows = plan.Decoding.LogitRows
	d.Computed += computed
	d.Accepted += accepted
	d.AcceptedShare = float64(d.Accepted) / float64(max(d.Computed, 1))
	r.rec.Drafts = &d
}

// recordGeneration adds an engine's counts to the record.
func (r *registeredRank) recordGeneration(plan *fsdp.Plan, counts fsdp.GenerationCounts) {
	if counts.Passes == 0 {
		return
	}
	g := *cmp.Or(r.rec.Generation, &record.Generation{}) // a copy, as in recordDrafts
	g.Sequences, g.PoolTokens = plan.Decoding.Seqs, plan.Decoding.PoolTokens()
	g.Passes += counts.Passes
	g.Tokens += counts.Tokens
	g.Recomputed += counts.Recomputed
	g.Evictions += counts.Evictions
	r.rec.Generation = &g
}

// evictionCheck warns once if evictions slow a GRPO run. Only rank 0 has one.
type evictionCheck struct {
	rank    *preparedRank
	console *train.Console
	warned  bool
}

func (*evictionCheck) Evaluated(int, train.Evaluation) error { return nil }

func (c *evictionCheck) Step(record.StepReport) error {
	warning := decode.PoolWarning(c.rank.run.Plan.Decoding, c.rank.run.Engine.GenerationCounts())
	if c.warned || warning == "" {
		return nil
	}
	c.warned = true
	fix := "a lower train.grpo.prompts_per_step, or shorter contexts"
	if g := c.rank.cfg.Train.GRPO; g.CacheTokens > 0 && g.GenerationBatch > 0 {
		fix = "--set " + decode.CacheTokensKey + "=0 --set train.grpo.generation_batch=0"
	} else if g.CacheTokens > 0 {
		fix = "--set " + decode.CacheTokensKey + "=0"
	} else if g.GenerationBatch > 0 {
		fix = "--set train.grpo.generation_batch=0"
	}
	err := c.console.End()
	c.rank.printf("warning: %s; the results are the same, but the run may be faster with %s\n", warning, fix)
	return err
}
