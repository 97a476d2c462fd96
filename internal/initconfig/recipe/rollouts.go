package recipe

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// This file has the arithmetic of verl and EasyR1, whose steps count rollouts.

const (
	maxSamplingRounds = 64 // the limit of train.grpo.max_sampling_rounds
	klEstimatorKey    = "train.grpo.kl_estimator"
)

// rolloutKeys are a trainer's names for the keys that the two share.
type rolloutKeys struct {
	rollout, miniBatch, group            string
	epochs, steps, evalEvery             string
	warmupSteps, warmupRatio             string
	schedule, minRatio, betas            string
	estimator, dualClip, iterations      string
	rank, alpha, targets, exclude, tower string

	epochsBoundSteps bool // the run ends after its epochs, even if it has steps left
}

func (r *Recipe) carryRollouts(k rolloutKeys) {
	prompts, rollout := r.positive(k.miniBatch), r.positive(k.rollout)
	if rollout%prompts != 0 {
		r.refuse(k.rollout, "%d prompts are no whole number of steps of %d, the value of %s", rollout, prompts, k.miniBatch)
	}
	if r.whole(k.group) < 2 && r.job.number("train.grpo.num_generations") < 2 {
		r.fail(k.group, "GRPO needs at least 2 completions per prompt")
	}
	if estimator := r.text(k.estimator); estimator != "grpo" {
		if r.options.Set["train.grpo.advantages"] != "" {
			r.replace(k.estimator, "the function in train.grpo.advantages takes the place of %.40q; there is no critic", estimator)
		}
		r.refuse(k.estimator, "%.40q is not supported, only grpo; for an estimator without a critic, write it as a function, "+
			"and add --set train.grpo.advantages=FILE.py:FUNCTION", estimator)
	}
	updates := max(rollout/prompts, 1)
	r.set("train.grpo.updates_per_rollout", updates, k.rollout+" / "+k.miniBatch)
	updates *= r.carryIterations(k.iterations)
	r.job.batch = fmt.Sprintf("%s × %d completions, in rollouts of %s; the GPUs do not matter",
		text.Count(prompts, "prompt"), r.whole(k.group), text.Count(updates, "step"))
	r.carryRolloutOptimizer(k)
	r.differs("", "the same seed gives another order of the rows, and other completions")
	if r.job.value("train.grpo.scale_rewards") != "none" && r.options.Set["train.grpo.advantages"] == "" {
		r.differs("", "advantages are divided by the standard deviation plus 1e-4, not plus 1e-6")
	}
	clip := r.number(k.dualClip)
	if updates > 1 {
		r.differs(k.dualClip, "there is no dual clipping of ratios above %g", clip)
		r.differs("", "the steps of a rollout take whole groups, which %s may split", r.trainer.Name)
	}
	epochs, steps, every := r.whole(k.epochs), r.whole(k.steps), r.whole(k.evalEvery)
	warmup, ratio := r.whole(k.warmupSteps), r.number(k.warmupRatio)
	r.job.schedule = func(rows int) {
		rollouts, key := rows/rollout*epochs, k.epochs
		if steps > 0 && (steps <= rollouts || !k.epochsBoundSteps) {
			rollouts, key = steps, k.steps
		} else if steps > 0 && r.job.value("train.schedule") == "cosine" {
			r.differs(k.steps, "the rate decays fully over the %s of the epochs, whereas %s spreads the decay over %d and stops early",
				text.Count(rollouts, "rollout"), r.trainer.Name, steps)
		}
		if rows < rollout || rollouts < 1 {
			r.fail(k.rollout, "the data has %s, too few for one rollout of %d", text.Count(rows, "prompt"), rollout)
			return
		}
		unit := fmt.Sprintf("; %s of %s", text.Count(rollouts, "rollout"), text.Count(updates, "step"))
		r.job.steps = rollouts * updates
		if r.options.Set["train.epochs"] == "" {
			r.set("train.steps", r.job.steps, r.origin(key)+unit)
		}
		r.job.warmupKey = k.warmupSteps
		if warmup <= 0 {
			r.job.warmupKey = k.warmupRatio
			warmup = int(ratio * float64(cmp.Or(max(steps, 0), rollouts)))
		}
		if r.options.Set["train.warmup_ratio"] == "" {
			r.carry("train.warmup", warmup*updates, k.warmupSteps, k.warmupRatio)
		}
		if warmup > 0 || r.job.value("train.schedule") != "constant" {
			r.differs("", "the rate changes with every step and is never 0, whereas %s changes it between rollouts", r.trainer.Name)
		}
		if every > 0 && r.hasHeldOut() {
			r.carry("train.eval_every", every*updates, k.evalEvery)
			r.set("train.eval_packs", 0, "all held-out prompts, as in "+r.trainer.Name)
		}
	}
}

func (r *Recipe) carryBetas(key string) {
	betas := r.list(key)
	if len(betas) != 2 || !isNumber(betas[0]) || !isNumber(betas[1]) {
		r.fail(key, "expected two numbers, such as [0.9,0.999]")
		return
	}
	r.carry("train.optimizer.beta1", betas[0], key)
	r.carry("train.optimizer.beta2", betas[1], key)
}

func (r *Recipe) carryRolloutOptimizer(k rolloutKeys) {
	r.carryBetas(k.betas)
	schedule := r.text(k.schedule)
	if schedule != "constant" && schedule != "cosine" {
		r.refuse(k.schedule, "%.40q is not supported; constant and cosine are", schedule)
		schedule = "constant"
	}
	r.carry("train.schedule", schedule, k.schedule)
	if schedule == "cosine" {
		r.carry("train.min_lr", r.number(k.minRatio)*r.job.number("train.lr"), k.minRatio)
	}
	if r.job.number("train.optimizer.weight_decay") > 0 && !r.is(trainerkeys.LoRA) {
		r.differs("", "norms and biases get no weight decay")
	}
}

// carryRolloutParts follows the datasets. Both trainers train the vision encoder by default.
func (r *Recipe) carryRolloutParts(k rolloutKeys) {
	var adapts func(string) bool
	tower := r.model.HasVision && !r.flag(k.tower)
	if _, adapter := r.importer.modelName(r); r.whole(k.rank) > 0 || adapter != "" {
		targets := allOr(r.commaList(k.targets), "all-linear")
		r.carryAdapters(adapters{rankKey: k.rank, alphaKey: k.alpha, targetsKey: k.targets, alpha: r.number(k.alpha), targets: targets})
		r.carryQuantization(0, k.rank)
		excluded := r.text(k.exclude)
		if excluded != "" && strings.Trim(excluded, ".*") != "visual" {
			r.refuse(k.exclude, "only .*visual.* is supported; list other parts in train.freeze")
		} else if excluded == "" && tower {
			adapts = hasNameIn(targets)
		}
		tower = tower && excluded == "" && targets == nil
	} else {
		r.carryFullTraining(k.rank)
	}
	r.carryVision(visionParts{encoder: tower, merger: tower, decoder: true, key: k.tower, mergerKey: k.tower, adapts: adapts})
}

// carryKL takes the weight of a KL term in the loss, and the name of its estimator.
func (r *Recipe) carryKL(weightKey, estimatorKey string) {
	weight := r.number(weightKey)
	r.carry("train.grpo.beta", weight, weightKey)
	if weight == 0 {
		return
	}
	if estimator := r.text(estimatorKey); !slices.Contains([]string{"low_var_kl", "k3"}, estimator) {
		r.refuse(estimatorKey, "%.40q is not supported; only low_var_kl (k3) is", estimator)
	}
	r.carry(klEstimatorKey, "clamped_k3", estimatorKey)
}

// carryIterations returns the number of passes over a rollout.
func (r *Recipe) carryIterations(key string) int {
	n := r.positive(key)
	if n > 1 {
		r.carry("train.grpo.num_iterations", n, key)
	}
	return n
}

// carryFiltering takes the number of batches that may be generated for one rollout; 0 means any.
func (r *Recipe) carryFiltering(key string, batches, batchSize, rollout int) {
	rounds := divideUp(batches*cmp.Or(batchSize, rollout), rollout)
	if rounds <= 0 || rounds > maxSamplingRounds {
		rounds = maxSamplingRounds
	}
	r.carry("train.grpo.max_sampling_rounds", rounds, key)
	r.differs(key, "the groups whose total rewards tie are replaced, whatever metric the recipe filters by, and replacements use up no epoch")
}
