package train

import (
	"cmp"
	"math"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/record"
)

// add counts a completed step.
func (s *Summary) add(r record.StepReport) {
	s.Steps, s.Loss = r.Step, r.Loss
	s.Tokens += r.Tokens
	s.Examples += int64(r.Examples)
	s.FLOPs += r.FLOPs
	s.Seconds += r.Seconds
}

// backfill estimates the counts that a checkpoint of an earlier release lacks. Such a
// release ran the head on every token.
func (s *Summary) backfill(set *pack.Dataset, p *fsdp.Plan) {
	if s.FLOPs > 0 {
		return
	}
	s.FLOPs = p.ModelFLOPs(float64(s.Tokens), float64(s.Tokens))
	if set.HasExamples() {
		s.Examples = s.Tokens / int64(set.Length()) * int64(set.Documents()) / int64(set.Packs())
	}
}

// hasMetric reports whether m, which may be nil, has a value of that name.
func hasMetric(m record.Metrics, name string) bool {
	_, ok := m[name]
	return ok
}

// HeldOutReward returns the record of a GRPO evaluation after that step, or nil if it has no reward.
func (e Evaluation) HeldOutReward(step int) *record.HeldOutReward {
	if !hasMetric(e.Metrics, "reward") {
		return nil
	}
	return &record.HeldOutReward{Step: step, Prompts: e.Prompts, Metrics: e.Metrics, Replies: e.Replies, TooManyFailed: e.TooManyFailed}
}

// Figures records the results; held-out figures only if they are those of the engine's
// weights on all held-out data. flops is the work per token, for a summary without
// FLOPs. peak is the devices' FLOPS, or 0 if unknown.
func (s Summary) Figures(rec *record.Run, flops, peak float64) {
	f := &rec.Figures
	rec.BestStep = s.Best
	f.Steps = record.Known(int64(s.Steps))
	f.Tokens = record.Known(s.Tokens)
	f.Seconds = record.Known(s.Seconds)
	if s.Steps > 0 {
		f.Loss, f.TokensPerSecond = record.Known(s.Loss), record.Known(float64(s.Tokens)/s.Seconds)
		if rate := cmp.Or(s.FLOPs, float64(s.Tokens)*flops) / s.Seconds; peak > 0 && rate > peak {
			f.ShareOfPeak = record.Unknown[float64]("training was faster than the measured peak")
		} else if peak > 0 {
			f.ShareOfPeak = record.Known(rate / peak)
		}
	}
	if s.Examples > 0 {
		f.Examples, f.ExamplesPerSecond = record.Known(s.Examples), record.Known(float64(s.Examples)/s.Seconds)
	}
	whole := !math.IsNaN(s.HeldOut.BitsPerByte) || !finite(s.HeldOut.Loss)
	if s.HeldOut.Targets == 0 || s.Evaluated != cmp.Or(s.Restored, s.Steps) || !whole {
		return
	}
	if after := s.HeldOut.HeldOutReward(s.Evaluated); after != nil {
		rec.GRPO.After, f.HeldOutReward = after, record.Known(after.Metrics["reward"])
	} else if s.HeldOut.Prompts == 0 {
		f.HeldOutLoss, f.BitsPerByte = record.Known(s.HeldOut.Loss), record.Known(s.HeldOut.BitsPerByte)
		if m := s.HeldOut.Metrics; hasMetric(m, marginMetric) {
			f.HeldOutRewardMargin, f.HeldOutRewardAccuracy = record.Known(m[marginMetric]), record.Known(m[accuracyMetric])
		}
	}
}
