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
		return &grpoTrainer{policy: newPolicy(r.Work.Train, r.Data, r.Engine), grader: r.grader, steps: r.Steps(), evalPrompts: r.Work.Train.EvalPacks}
	},
}

// grpoTrainer samples completions with its policy, and weighs them by its grader's rewards. A checkpoint
// needs none of its state, because a resumed run scores the saved rollout again.
type grpoTrainer struct {
	*policy
	grader      *grader
	steps       int // of the run
	evalPrompts int // train.eval_packs

	// The last rollout, over all ranks.
	scores     scores
	advantages []float64
	terms      int // its tokens, without the masked ones

	// Set on rank 0.
	inputs map[string]string
	groups []record.CompletionGroup
}

func (t *grpoTrainer) source(j *Job) (batchSource, error) {
	return newRolloutSource(j, t.policy, t), nil
}

// weigh gives each token the advantage of its completion. As in TRL, a step divides its loss by the mean number of
// tokens in the rollout's steps. That need not be an integer, so the weights are multiplied by the steps instead.
func (t *grpoTrainer) weigh(ctx context.Context, r *sampledRollout) (weights [][]float32, terms int, err error) {
	if t.scores, err = t.grader.score(ctx, t.engine, r.first, r.prompts, t.NumGenerations, r.replies); err != nil {
		return nil, 0, err
	}
	t.advantages, t.terms = rollout.Advantages(t.scores.rewards, t.NumGenerations, t.ScaleRewards), 0
	for i, length := range t.scores.lengths {
		if !t.masks(t.scores.stopped[i] > 0) {
			t.terms += int(length)
		}
	}
	own, best := ownIndexes(t.engine.Plan, len(r.prompts), t.NumGenerations), 0
	for k, i := range own {
		weight := float32(t.advantages[i] * float64(r.end-r.first))
		if t.masks(t.scores.stopped[i] > 0) {
			weight = 0
		}
		weights = append(weights, slices.Repeat([]float32{weight}, len(r.replies[k].IDs)))
		if t.scores.rewards[i] > t.scores.rewards[own[best]] {
			best = k
		}
	}
	if t.engine.Plan.Rank == 0 { // the reply that the other functions prefer shows best why one does not pay
		t.inputs = t.grader.describeInputs(r.prompts[own[best]/t.NumGenerations], r.replies[best])
		t.groups = t.chooseGroups(r)
	}
	return weights, t.terms, nil
}

// report has TRL's loss for probability ratios of 1, which is the negated mean advantage per token.
func (t *grpoTrainer) report(r *sampledRollout, step int) scoredStep {
	from, to := r.groupsOf(step)
	s, divisor := t.scores.slice(from*t.NumGenerations, to*t.NumGenerations), float64(t.terms)/float64(r.end-r.first)
	out := scoredStep{generated: int(total(s.lengths)), metrics: s.metrics(t.grader.rewards.Names()), inputs: t.inputs}
	for i, length := range s.lengths {
		if !t.masks(s.stopped[i] > 0) {
			out.loss -= t.advantages[from*t.NumGenerations+i] * length / divisor
			out.lossCompletions, out.lossTokens = out.lossCompletions+1, out.lossTokens+int(length)
		}
	}
	out.metrics["frac_reward_zero_std"] = s.tiedShare(t.NumGenerations)
	out.groups = slices.DeleteFunc(slices.Clone(t.groups), func(g record.CompletionGroup) bool { return g.Step != step+1 })
	return out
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

// adviseGRPO warns of steps that leave ranks idle or are too few, of unused clipping bounds, and of a
// train.lr, whose default suits pretraining, far above the rate that init would choose.
func adviseGRPO(w Work, d *data.Data, p *fsdp.Plan, _ bool, log func(string, ...any)) {
	const maxRateRatio = 10
	s, ranks, alpha := w.Train, p.Mesh.Size(), 0.0
	if n := s.GRPO.PromptsPerStep; n < ranks {
		log("warning: train.grpo.prompts_per_step is %d, so only that many of the %d ranks have a prompt; raise it to %d", n, ranks, ranks)
	}
	if size := rolloutSize(s, d); s.Steps == 0 && size.steps < minFineTuneSteps/2 {
		log("warning: this run has only %s of %s, which may be too few to learn; raise train.epochs, or set train.steps", Number(size.steps, "step"), size.batch)
	}
	if g := s.GRPO; g.updates() == 1 && (isSet(g.Epsilon, defaultEpsilon) || g.EpsilonHigh > 0) {
		log("warning: train.grpo.epsilon and epsilon_high have no effect, because nothing is clipped with train.grpo.updates_per_rollout: 1; raise that, or remove them")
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
