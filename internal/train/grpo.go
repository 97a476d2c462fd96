package train

import (
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/train/learningrate"
)

// grpoObjective is Group Relative Policy Optimization.
var grpoObjective = objective{
	name:            objectiveGRPO,
	generates:       true,
	usesRewards:     true,
	evaluatesExport: true,
	score:           heldOutScore{name: "reward", unit: "held-out prompt", higherIsBetter: true},
	driftKey:        func(Settings) string { return "train.grpo.beta" },
	check:           Settings.checkGRPO,
	rows:            Settings.PromptRows,
	plan:            Settings.planGRPO,
	size:            rolloutSize,
	advise:          adviseGRPO,
	columns:         grpoColumns,
	start:           newGRPOTrainer,
}

// rolloutSize is the size of a run that samples its batches.
func rolloutSize(s Settings, d *data.Data) runSize {
	prompts, step := len(d.Prompts.Train), describeGRPOStep(s.GRPO)
	return runSize{
		steps:         s.StepsOverPrompts(prompts),
		epochsPerStep: float64(s.GRPO.PromptsPerStep) / float64(prompts*s.GRPO.Iterations()), heldOut: len(d.Prompts.HeldOut),
		shape: step,
	}
}

func grpoColumns(s Settings) []string {
	steps, evals := s.GRPO.MetricNames()
	all := slices.Concat(stepColumns[:1], steps, stepColumns[1:], []string{"eval_prompts"})
	for _, name := range evals {
		all = append(all, "eval_"+name)
	}
	return all
}

// adviseGRPO warns of steps that leave ranks idle or are too few, of unused clipping bounds, and of a
// train.lr, whose default suits pretraining, far above the rate that init would choose.
func adviseGRPO(w Work, d *data.Data, p *fsdp.Plan, _ bool, log func(string, ...any)) {
	const maxRateRatio = 10
	s := w.Train
	ranks := p.Mesh.Size()
	if n := s.GRPO.PromptsPerStep; n < ranks {
		log("warning: train.grpo.prompts_per_step is %d, so only that many of the %d ranks have a prompt; raise it to %d", n, ranks, ranks)
	}
	if size := rolloutSize(s, d); s.Steps == 0 && size.steps < minFineTuneSteps/2 {
		log("warning: this run has only %s of %s, which may be too few to learn:\n  - raise train.epochs\n  - or set train.steps", text.Count(size.steps, "step"), size.shape)
	}
	if g := s.GRPO; g.RolloutSteps() == 1 && (isSet(g.Epsilon, grpo.DefaultEpsilon) || g.EpsilonHigh > 0) {
		log("warning: train.grpo.epsilon and epsilon_high have no effect, because nothing is clipped with train.grpo.updates_per_rollout: 1:\n  - raise that\n  - or remove them")
	}
	adviseGSPO(s.GRPO, log)
	alpha, _, _ := s.Adaptation(w.Model) // the run has opened its adapter
	if usual := learningrate.GRPO(p.Model.NumParams(), alpha); math.Round(s.LR/usual) > maxRateRatio {
		log("warning: train.lr is %g, %.0f times the usual rate for this GRPO run, so the reward may collapse; set it to about %g", s.LR, s.LR/usual, usual)
	}
}

// adviseGSPO names the settings under which one ratio per completion does little or nothing.
func adviseGSPO(g grpo.Settings, log func(string, ...any)) {
	switch {
	case !g.SequenceRatios():
	case g.RolloutSteps() == 1:
		log("note: train.grpo.importance_sampling_level: sequence changes nothing with train.grpo.updates_per_rollout: 1, because all ratios are 1")
	case !isSet(g.Epsilon, grpo.DefaultEpsilon):
		log("note: train.grpo.epsilon is %g, which seldom clips the ratio of a long completion; GSPO's recipes set epsilon: 0.0003 and epsilon_high: 0.0004", grpo.DefaultEpsilon)
	}
}

func describeGRPOStep(g grpo.Settings) string {
	return fmt.Sprintf("%s × %d completions", text.Count(g.PromptsPerStep, "prompt"), g.NumGenerations)
}
