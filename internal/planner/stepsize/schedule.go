package stepsize

const (
	maxWarmup, maxEvalEvery = 100, 500
	// Early stopping saves little in a shorter run.
	minPatienceSteps = 100
)

// Warmup returns train.warmup for a run of this many steps.
func Warmup(steps int) int { return min((steps+19)/20, maxWarmup) }

// EvalEvery returns train.eval_every for a run of this many steps.
func EvalEvery(steps int) int { return min(max(steps/5, 1), maxEvalEvery) }

// Patience returns the number of evaluations without improvement after which a run should stop:
// those of one epoch, and at least two. It is 0 if stopping could save little. One epoch repeats
// no example, so it does not overfit.
func Patience(steps, stepsPerEpoch, evalEvery int) int {
	n := max((stepsPerEpoch+evalEvery-1)/evalEvery, 2)
	if steps < minPatienceSteps || (n+1)*evalEvery >= steps {
		return 0
	}
	return n
}

// minPatienceExamples returns the smallest number of held-out examples for which early stopping is enabled.
// With a few dozen, noise in the loss can stop a short run before its learning rate has decayed. For
// compatibility, a config without MaxKey needs only two, the minimum for a standard error.
func minPatienceExamples(hasMaxKey bool) int {
	if hasMaxKey {
		return 100
	}
	return 2
}
