package train

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/modelfile/adapter"
	"github.com/gofsdp/gofsdp/internal/training/learningrate"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/rollout"
)

// grpoObjective is Group Relative Policy Optimization.
var grpoObjective = objective{
	name:            objectiveGRPO,
	generates:       true,
	usesRewards:     true,
	evaluatesExport: true,
	score:           heldOutScore{name: "reward", unit: "held-out prompt", higherIsBetter: true},
	check:           Settings.checkGRPO,
	rows:            Settings.promptRows,
	plan:            Settings.planGRPO,
	size:            rolloutSize,
	advise:          adviseGRPO,
	columns:         grpoColumns,
	start: func(r *Run) trainer {
		return &grpoTrainer{policy: newPolicy(r.Work.Train, r.Data, r.Engine), grader: r.grader, evalPrompts: r.Work.Train.EvalPacks}
	},
}

// grpoTrainer samples completions with its policy, and weighs them by its grader's rewards. A checkpoint
// needs none of its state.
type grpoTrainer struct {
	*policy
	grader      *grader
	evalPrompts int // train.eval_packs

	// The last training step, over all ranks.
	scores     scores
	advantages []float64
	inputs     map[string]string // for StepReport.RewardInputs
}

func (t *grpoTrainer) source(j *Job) (batchSource, error) {
	return newRolloutSource(j, t.policy, t), nil
}

// weigh gives each token the advantage of its completion.
func (t *grpoTrainer) weigh(ctx context.Context, step int, prompts []*data.Prompt, replies []decode.Reply) (weights [][]float32, tokens int, err error) {
	if t.scores, err = t.grader.score(ctx, t.engine, step, prompts, t.NumGenerations, replies); err != nil {
		return nil, 0, err
	}
	t.advantages = rollout.Advantages(t.scores.rewards, t.NumGenerations, t.ScaleRewards)
	own, best := ownIndexes(t.engine.Plan, len(prompts), t.NumGenerations), 0
	for k, i := range own {
		weights = append(weights, slices.Repeat([]float32{float32(t.advantages[i])}, len(replies[k].IDs)))
		if t.scores.rewards[i] > t.scores.rewards[own[best]] {
			best = k
		}
	}
	if t.engine.Plan.Rank == 0 { // the reply that the other functions prefer shows best why one does not pay
		t.inputs = t.grader.describeInputs(prompts[own[best]/t.NumGenerations], replies[best])
	}
	return weights, int(total(t.scores.lengths)), nil
}

// report returns TRL's loss. All probability ratios are 1, so that is the negated mean advantage per token.
func (t *grpoTrainer) report() (loss float64, m record.Metrics, inputs map[string]string) {
	generated := total(t.scores.lengths)
	for i, advantage := range t.advantages {
		loss -= advantage * t.scores.lengths[i] / generated
	}
	m = t.scores.metrics(t.grader.rewards.Names())
	m["frac_reward_zero_std"] = t.scores.tiedShare(t.NumGenerations)
	return loss, m, t.inputs
}

// rolloutSize is the size of a run that samples its batches.
func rolloutSize(s Settings, d *data.Data) runSize {
	prompts, step := len(d.Prompts.Train), s.GRPO.describeStep()
	return runSize{
		steps: s.StepsOverPrompts(prompts), epochsPerStep: float64(s.GRPO.PromptsPerStep) / float64(prompts), heldOut: len(d.Prompts.HeldOut),
		batch: step, shape: step,
	}
}

func promptTokenCount(prompts []*data.Prompt) (n int64) {
	for _, p := range prompts {
		n += int64(len(p.PromptIDs))
	}
	return n
}

// adviseGRPO warns of steps that leave ranks idle or are too few, and of a train.lr, whose default
// suits pretraining, far above the rate that init would choose.
func adviseGRPO(w Work, d *data.Data, p *fsdp.Plan, _ bool, log func(string, ...any)) {
	const maxRateRatio = 10
	s, ranks, alpha := w.Train, p.Mesh.Size(), 0.0
	if n := s.GRPO.PromptsPerStep; n < ranks {
		log("warning: train.grpo.prompts_per_step is %d, so only that many of the %d ranks have a prompt; raise it to %d", n, ranks, ranks)
	}
	if size := rolloutSize(s, d); s.Steps == 0 && size.steps < minFineTuneSteps/2 {
		log("warning: this run has only %s of %s, which may be too few to learn; raise train.epochs, or set train.steps", Number(size.steps, "step"), size.batch)
	}
	if spec := p.Adapter; spec != nil && len(spec.Modules) > 0 {
		alpha = adapter.Alpha(spec.Modules[0])
	}
	if usual := learningrate.GRPO(p.Model.NumParams(), alpha); math.Round(s.LR/usual) > maxRateRatio {
		log("warning: train.lr is %g, %.0f times the usual rate for this GRPO run, so the reward may collapse; set it to about %g", s.LR, s.LR/usual, usual)
	}
}

func (g GRPO) describeStep() string {
	return fmt.Sprintf("%s × %d completions", Number(g.PromptsPerStep, "prompt"), g.NumGenerations)
}
