package train

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/training/reward"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/task"
)

// grader owns a run's reward functions, and scores replies with them. A run without rewards has a nil one.
type grader struct {
	settings Settings
	data     *data.Data
	rewards  *reward.Set  // nil before open
	scorer   *task.Scorer // nil unless a reward compares answers
}

func newGrader(s Settings, d *data.Data) *grader {
	if !s.UsesRewards() {
		return nil
	}
	return &grader{settings: s, data: d}
}

func (g *grader) close() {
	if g != nil {
		g.rewards.Close()
	}
}

// checkAnswers builds the scorer of the rewards "answer" and "iou", if the run has one, and returns its self-check.
func (g *grader) checkAnswers() (check task.SelfCheck, err error) {
	if g == nil || !g.uses(reward.Answer) && !g.uses(reward.IoU) {
		return check, nil
	}
	s, prompts := g.settings, g.data.Prompts
	if g.uses(reward.Answer) && !slices.ContainsFunc(prompts.Train, (*data.Prompt).HasAnswer) {
		return check, errors.New("train.grpo.rewards: answer needs expected answers, but no training row has one; name its column with gofsdp init --answer-column, or set data.template.completion")
	}
	o, err := s.Task.options(g.data.StopTokens())
	if err == nil {
		g.scorer, err = task.NewScorer(prompts, g.data.Tokenizer, o)
	}
	if err == nil && g.uses(reward.IoU) && !g.scorer.HasBoxes() {
		err = errors.New(`train.grpo.rewards: iou needs answers with the corners of boxes, such as [{"bbox_2d": [x1, y1, x2, y2], "label": "cat"}]; name their column with gofsdp init --answer-column`)
	}
	if err != nil || !g.uses(reward.Answer) {
		return check, err
	}
	return g.scorer.SelfCheck(), nil
}

func (g *grader) uses(kind reward.Kind) bool {
	return slices.Contains(g.settings.GRPO.Rewards, string(kind))
}

// OpenRewards loads the reward functions of a checked GRPO run, which runs the code that its settings
// name, and tries them on a training row. Start calls it unless the caller has. It is not collective,
// and does nothing for other objectives. log may be nil.
func (r *Run) OpenRewards(ctx context.Context, log func(string, ...any)) error {
	return r.grader.open(ctx, r.Plan.Rank, log)
}

// RewardVersions returns the version of the Python that runs the opened rewards, and the versions of the
// packages that they use, by name. Both are empty without Python rewards. It is not collective.
func (r *Run) RewardVersions(ctx context.Context) (python string, packages map[string]string, _ error) {
	if r.grader == nil {
		return "", nil, nil
	}
	v, err := r.grader.rewards.Versions(ctx)
	return v.Python, v.Packages, err
}

// open is Run.OpenRewards on that rank.
func (g *grader) open(ctx context.Context, rank int, log func(string, ...any)) (err error) {
	if g == nil || g.rewards != nil {
		return nil
	}
	s, size := g.settings.GRPO, g.settings.objective().size(g.settings, g.data)
	g.rewards, err = reward.Open(ctx, reward.Options{
		Specs: s.Rewards, Files: s.RewardFiles, Packages: s.RewardPackages, Timeout: s.RewardTimeout, MaxCompletionLength: s.MaxCompletionLength,
		Seed: uint64(g.settings.Seed), Rank: rank, Log: log,
	})
	if err != nil {
		return err
	}
	g.rewards.Describe(reward.Run{Steps: size.steps, StepsPerEpoch: 1 / size.epochsPerStep, Columns: g.data.Prompts.Columns()})
	p := g.data.Prompts.Train[0]
	trial := decode.Reply{IDs: g.data.Tokenizer.Encode(nil, cmp.Or(p.Answer, "This is a trial.")), Finish: decode.Complete}
	return g.rewards.Try(ctx, slices.Repeat([]reward.Completion{g.completion(p, trial)}, s.NumGenerations)...)
}

// text returns a reply without its special tokens.
func (g *grader) text(reply decode.Reply) string {
	tok := g.data.Tokenizer
	return validText(tok, slices.DeleteFunc(slices.Clone(reply.Content()), tok.Special))
}

// completion returns a reply as reward functions receive it.
func (g *grader) completion(p *data.Prompt, reply decode.Reply) reward.Completion {
	c := reward.Completion{Where: p.Where, Prompt: p.Input, Row: p.Row, Text: g.text(reply), IDs: reply.IDs, Rendered: p.Prompt, Answer: cmp.Or(p.Answer, p.ToolCalls)}
	if g.scorer != nil && g.uses(reward.IoU) {
		c.Overlap = g.scorer.Overlap(p, reply)
	}
	if g.scorer != nil && g.uses(reward.Answer) {
		c.Correct = g.scorer.Correct(p, reply)
	}
	return c
}

// describeInputs returns a completion as each reward function receives it, by the function's name.
func (g *grader) describeInputs(p *data.Prompt, reply decode.Reply) map[string]string {
	c, inputs := g.completion(p, reply), map[string]string{}
	for i, name := range g.rewards.Names() {
		inputs[name] = g.rewards.DescribeInput(i, c)
	}
	return inputs
}

func isPythonReward(entry string) bool {
	spec, _ := reward.Parse(entry) // Settings.Check reports the error
	return spec.Kind == reward.Python
}
