package train

import (
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// RewardError reports a reward function or an environment that failed, or a call of a tool that could not be
// interrupted. All ranks get one together and can still run collectives. The weights and the optimizer state
// are those after Step.
type RewardError struct {
	Step      int   // completed steps
	Err       error // nil if Elsewhere
	Elsewhere bool  // true on all ranks but the one that reports the cause
}

func (e *RewardError) Error() string { return (&episode.CodeError{Err: e.Err}).Error() }

func (e *RewardError) Unwrap() error { return e.Err }

// AsRewardError converts an episode.CodeError after that many steps, and returns other errors unchanged.
func AsRewardError(err error, step int) error {
	if failure, ok := errors.AsType[*episode.CodeError](err); ok {
		return &RewardError{Step: step, Err: failure.Err, Elsewhere: failure.Err == nil}
	}
	return err
}

// newGrader returns nil unless the objective uses rewards.
func (w Work) newGrader(d *data.Data) *grpo.Grader {
	if !w.Train.UsesRewards() {
		return nil
	}
	s := w.Train.GRPO
	return &grpo.Grader{
		Settings: s, Seed: uint64(w.Train.Seed), Prompts: d.Prompts, Tokenizer: d.Tokenizer, Images: d.Images,
		MaxPromptTokens: s.PromptLimit(w.Data.SequenceLength), SequenceLength: w.Data.SequenceLength, Data: w.Data,
	}
}

// checkAnswers is grpo.Grader.CheckAnswers if g, which may be nil, compares answers.
func (s Settings) checkAnswers(g *grpo.Grader, d *data.Data) (check task.SelfCheck, err error) {
	if !g.ComparesAnswers() {
		return check, nil
	}
	o, err := s.Task.Options(d.StopTokens())
	if err != nil {
		return check, err
	}
	return g.CheckAnswers(o)
}

// openGrader opens g, which may be nil, for a run over d.
func (w Work) openGrader(ctx context.Context, g *grpo.Grader, d *data.Data, rank int, log func(string, ...any)) error {
	if g == nil {
		return nil
	}
	size := rolloutSize(w.Train, d)
	return g.Open(ctx, rank, reward.Run{Steps: size.steps, StepsPerEpoch: 1 / size.epochsPerStep, KeepsMessages: w.KeepsMessages}, log)
}

// OpenRewards loads the reward functions and tools of a checked GRPO run, which runs the code that its settings
// name, and tries them on a training row. Start calls it unless the caller has. It is not collective,
// and does nothing for other objectives. log may be nil.
func (r *Run) OpenRewards(ctx context.Context, log func(string, ...any)) error {
	err := r.Work.openGrader(ctx, r.grader, r.Data, r.Plan.Rank, log)
	if err == nil && r.grader != nil {
		r.RewardConventions = r.grader.Functions().Conventions()
	}
	return err
}

// RescoreFirstReplies is grpo.Grader.Rescore after that many steps. It returns 0 for other objectives.
func (r *Run) RescoreFirstReplies(ctx context.Context, step int) (float64, error) {
	change, err := r.grader.Rescore(ctx, r.Engine)
	return change, AsRewardError(err, step)
}

// RewardReadFiles is reward.Set.ReadFiles of the opened rewards and tools. It is not collective.
func (r *Run) RewardReadFiles() map[string]string {
	if r.grader == nil {
		return nil
	}
	return r.grader.Functions().ReadFiles()
}

// ReleaseTools ends the run's Python code, after it has released the instances of the environment. Those that
// remain when ctx ends are abandoned. Close does the same without that limit. It is not collective.
func (r *Run) ReleaseTools(ctx context.Context) { r.grader.Release(ctx) }

// RewardVersions returns the version of the Python that runs the opened rewards, and the versions of the
// packages that they use, by name. Both are empty without Python rewards. It is not collective.
func (r *Run) RewardVersions(ctx context.Context) (python string, packages map[string]string, _ error) {
	if r.grader == nil {
		return "", nil, nil
	}
	v, err := r.grader.Functions().Versions(ctx)
	return v.Python, v.Packages, err
}
