package train

// The methods of this file say which evaluations and exports a run makes. gofsdp plan prices a job by them.

// EvaluatesFirst reports whether a run evaluates before its first step. hasSources says that its
// held-out data is divided by data.sources. Forgetting and rewards mean little without their initial values.
func (s Settings) EvaluatesFirst(hasSources bool) bool {
	needsBaseline := s.UsesPairs() && !s.HasReferencePass() // the initial model already ranks pairs
	return s.EvalFirst || hasSources || s.UsesRewards() || needsBaseline
}

// evaluatesAfter reports whether a periodic evaluation follows step, counted from 1. The last of the
// steps gets a full evaluation instead.
func (s Settings) evaluatesAfter(step, steps int) bool {
	return s.EvalEvery > 0 && step%s.EvalEvery == 0 && step < steps
}

// PeriodicEvaluations counts the evaluations that train.eval_every causes in a run of that many steps.
func (s Settings) PeriodicEvaluations(steps int) int {
	if s.EvalEvery == 0 {
		return 0
	}
	return (steps - 1) / s.EvalEvery
}

// ExportsModel reports whether a finished run exports a whole model, and not only an adapter.
func (s Settings) ExportsModel() bool { return s.LoRA.Rank == 0 || s.LoRA.Merge }
