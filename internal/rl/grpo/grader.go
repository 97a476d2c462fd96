package grpo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/toolchat"
)

// Grader owns one rank's tools, environment and reward functions. It generates episodes and scores them.
type Grader struct {
	Settings
	Seed            uint64
	Prompts         *data.Prompts // Train must not be empty
	Tokenizer       *tokenizer.Tokenizer
	Images          *data.ImageTable // of the rows; nil if the model reads only text
	MaxPromptTokens int              // with tools
	SequenceLength  int              // for advice
	Data            data.Settings    // that read Prompts

	functions *reward.Set // nil before Open
	episodes  episode.Runner
	scorer    *task.Scorer // nil unless a reward compares answers

	trial *toolchat.Chat // of the episode that Open tried; nil without tools
	first *scoredBatch   // for Rescore; may be nil

	log             func(string, ...any) // may be nil
	promptsDiffered bool                 // within a group, which has been warned of
}

// Release is reward.Set.Release. g may be nil.
func (g *Grader) Release(ctx context.Context) {
	if g != nil {
		g.episodes.Endpoint.Close()
		g.functions.Release(ctx)
	}
}

// Close is Release without a limit of the caller's.
func (g *Grader) Close() { g.Release(context.Background()) }

// Functions returns the opened rewards and tools.
func (g *Grader) Functions() *reward.Set { return g.functions }

// EpisodeRequest returns the first request of an episode, with the tools' schemas and the text from reset. It is
// empty before Open and without tools. g may be nil.
func (g *Grader) EpisodeRequest() string {
	if g == nil || g.trial == nil {
		return ""
	}
	return g.trial.Request()
}

// Agent describes the requests of the episode function so far, which include the trial's. It is zero without one. g may be nil.
func (g *Grader) Agent() record.Agent {
	if g == nil || g.episodes.Endpoint == nil {
		return record.Agent{}
	}
	agent := g.episodes.Endpoint.Agent()
	agent.Function = true
	agent.SeparateReasoning = g.SeparateReasoning
	return agent
}

func (g *Grader) uses(kind reward.Kind) bool { return slices.Contains(g.Rewards, string(kind)) }

// ComparesAnswers reports whether one of the rewards is "answer", "iou" or "point". g may be nil.
func (g *Grader) ComparesAnswers() bool {
	return g != nil && (g.uses(reward.Answer) || g.uses(reward.IoU) || g.uses(reward.Point))
}

// CheckAnswers builds the scorer of the rewards that compare answers, and returns its self-check.
func (g *Grader) CheckAnswers(o task.Options) (check task.SelfCheck, err error) {
	if g.uses(reward.Answer) && !slices.ContainsFunc(g.Prompts.Train, (*data.Prompt).HasAnswer) {
		return check, errors.New("train.grpo.rewards: answer needs expected answers, but no training row has one; name its column with gofsdp init --answer-column, or set data.template.completion")
	}
	g.scorer, err = task.NewScorer(g.Prompts, g.Tokenizer, o)
	if err == nil && g.uses(reward.IoU) && !g.scorer.HasBoxes() && !g.scorer.HasPoints() && !g.scorer.HasSpans() {
		err = errors.New(`train.grpo.rewards: iou needs answers with the corners of boxes, such as [{"bbox_2d": [x1, y1, x2, y2], "label": "cat"}], or time spans of videos, such as [2, 10]; name their column with gofsdp init --answer-column`)
	}
	if err == nil && g.uses(reward.Point) && !g.scorer.HasBoxes() {
		err = errors.New("train.grpo.rewards: point needs answers with the box to hit, such as [x1, y1, x2, y2], with all corners in that order; name their column with gofsdp init --answer-column")
	}
	if err != nil {
		return check, err
	}
	if g.uses(reward.Answer) {
		check = g.scorer.SelfCheck()
	}
	if g.uses(reward.IoU) {
		g.scorer.CheckOverlap(&check)
	}
	if g.uses(reward.Point) {
		g.scorer.CheckHits(&check)
	}
	if g.Environment() != "" { // reset completes the prompts
		check = check.AllowingEqualPrompts()
	}
	return check, nil
}

// Open loads the code that the settings name on that rank, and tries it on a group of the first
// row. It is not collective, and does nothing if g is open. log may be nil.
func (g *Grader) Open(ctx context.Context, rank int, run reward.Run, log func(string, ...any)) (err error) {
	if g.functions != nil {
		return nil
	}
	all := slices.Concat(g.Prompts.Train, g.Prompts.HeldOut)
	if err := g.CheckBytes(all); err != nil && !run.KeepsMessages { // an earlier release's run resumes
		return exit.User(err)
	}
	options := g.CodeOptions(rank, log)
	options.Specs, options.Seed = g.Rewards, g.Seed
	options.Arguments = g.RewardArguments
	options.Advantages = g.Advantages
	options.SequenceRatios = g.SequenceRatios()
	g.log = log
	g.functions, err = reward.Open(ctx, options)
	if err != nil {
		return err
	} else if len(g.functions.Names()) == 0 {
		return exit.User(fmt.Errorf("train.grpo.rewards: is empty, and %s has no method get_reward; add one, or name a reward such as answer or rewards.py:FUNCTION", g.EnvironmentFactory))
	}
	if err := g.checkLetters(all); err != nil && !run.KeepsMessages { // a resumed run cannot change its templates
		return exit.User(err)
	}
	if g.episodes, err = g.NewRunner(g.functions, g.Tokenizer, g.Images, log); err != nil {
		return err
	}
	run.Columns = g.Prompts.Columns()
	run.HasInfinities = slices.ContainsFunc(all, func(p *data.Prompt) bool { return rows.WithInfinities(p.Row) != p.Row })
	g.functions.Describe(run)
	if err := g.try(ctx, rank); err != nil || rank > 0 || log == nil {
		return err
	}
	g.episodes.WarnOfTrial()
	for _, line := range g.functions.DescribeConventions() {
		log("%s", line)
	}
	return nil
}

// maxTrials is the number of rows on which an environment that may fail must do so to be rejected.
const maxTrials = 4

// try finds faults of the rewards and the environment before the weights load. It calls no tool.
func (g *Grader) try(ctx context.Context, rank int) error {
	all := slices.Concat(g.Prompts.Train, g.Prompts.HeldOut)
	if _, err := g.Runner().Begin(ctx, episode.LongestStarts(all)); err != nil {
		return exit.User(g.advise(err))
	}
	for trial := range maxTrials {
		prompt := g.Prompts.Train[trial*len(g.Prompts.Train)/maxTrials]
		group, err := g.tryGroup(ctx, episode.Start{Prompt: prompt, ResetSeed: uint64(trial)})
		if err != nil {
			return err
		}
		if rank == 0 { // all ranks try the same group
			g.warnOfDifferentPrompts(group)
		}
		for i := range group {
			if g.functions.Failure(i) == nil {
				g.trial = group[i].Chat
				return g.tryAdvantages(ctx, group)
			}
		}
	}
	key := reward.EnvironmentKey
	if g.Episode != "" {
		key = reward.EpisodeKey
	}
	return exit.User(fmt.Errorf("%s: all episodes of a trial before training failed: %w", key, g.functions.Failure(0)))
}

// tryGroup begins a group of episodes, and scores them with a placeholder reply.
func (g *Grader) tryGroup(ctx context.Context, start episode.Start) ([]episode.Episode, error) {
	group, err := g.Runner().Begin(ctx, slices.Repeat([]episode.Start{start}, max(g.NumGenerations, 1)))
	if err != nil {
		return nil, exit.User(g.advise(err))
	}
	for i := range group {
		e := &group[i]
		e.Reply = decode.Reply{IDs: g.Tokenizer.Encode(nil, cmp.Or(start.Prompt.Answer, "This is a trial.")), Finish: decode.Complete}
		if e.Chat != nil {
			e.Chat.AddTurn(e.IDs)
		}
	}
	return group, g.functions.Try(ctx, g.completions(group)...)
}

// Runner returns a copy of the runner of the opened code.
func (g *Grader) Runner() *episode.Runner {
	r := g.episodes
	r.MaxPromptTokens = g.MaxPromptTokens
	return &r
}

// Generate is episode.Runner.Run with the settings' tools. Score the episodes before the next call.
func (g *Grader) Generate(ctx context.Context, generator decode.Generator, starts []episode.Start) ([]episode.Episode, error) {
	episodes, err := g.Runner().Run(ctx, generator, starts)
	return episodes, g.advise(err)
}

// advise adds the settings that make room to the error of a prompt that is too long.
func (g *Grader) advise(err error) error {
	if long, ok := errors.AsType[*episode.PromptLengthError](err); ok {
		var keys []string
		if g.MaxPromptLength > 0 && g.MaxPromptLength < long.Tokens {
			keys = append(keys, fmt.Sprintf("train.grpo.max_prompt_length to at least %d", long.Tokens))
		}
		if needed := long.Tokens + g.MaxCompletionLength; g.SequenceLength < needed {
			keys = append(keys, fmt.Sprintf("data.sequence_length to at least %d", needed))
		}
		long.Advice = "raise " + strings.Join(keys, ", and ")
	}
	return err
}

func (g *Grader) isImage(id int32) bool { return int(id) >= g.Tokenizer.VocabSize() }

// text returns a reply without its special tokens.
func (g *Grader) text(reply decode.Reply) string {
	ids := slices.DeleteFunc(slices.Clone(reply.Content()), func(id int32) bool { return g.isImage(id) || g.Tokenizer.Special(id) })
	return strings.ToValidUTF8(string(g.Tokenizer.Decode(nil, ids)), "\uFFFD")
}

// completions returns the result of Generate as reward functions receive it. Built-in rewards read the last turn.
func (g *Grader) completions(episodes []episode.Episode) []reward.Completion {
	batch := make([]reward.Completion, len(episodes))
	for i, e := range episodes {
		p, last := e.Prompt, e.LastTurn()
		c := reward.Completion{
			Where: p.Where, Prompt: p.Input, Text: g.text(last), Rendered: p.Prompt, Answer: cmp.Or(p.Answer, p.ToolCalls),
		}
		c.Row, c.HasCells = rows.WithInfinities(p.Row), p.HasCells
		c.Episode = i
		c.IDs = append([]int32{}, e.IDs...) // an episode without calls has none, which is not None
		c.Transcript = g.text(e.Reply)
		c.Verbatim = strings.ToValidUTF8(string(g.Tokenizer.Decode(nil, last.Content())), "\uFFFD")
		c.Turns = max(len(slices.Compact(slices.Clone(e.Masked))), 2*len(e.ModelCalls)-1, 1)
		c.Truncated = e.Finish == decode.Length || e.Finish == decode.Context
		if e.Chat != nil {
			c.Prompt = e.Chat.Input
			c.Rendered = e.Chat.Question.Prompt
			c.Messages = e.Chat.Completion()
		}
		if g.RestoreThinkTag && p.Chat {
			c.ThinkTag = c.TagFromTemplate()
		}
		if g.scorer != nil && g.uses(reward.IoU) {
			c.Overlap = g.scorer.Overlap(p, last)
		}
		if g.scorer != nil && g.uses(reward.Point) {
			c.Hit = g.scorer.Hit(p, last)
		}
		if g.scorer != nil && g.uses(reward.Answer) {
			c.Correct = g.scorer.Correct(p, last)
			if c.Correct != nil && p.ToolCalls == "" && e.IsUnanswered() { // a marker may match in a call's arguments
				c.Correct = new(false)
			}
		}
		batch[i] = c
	}
	return batch
}

// describeInputs returns an episode as each reward function receives it, by the function's name.
func (g *Grader) describeInputs(e episode.Episode) map[string]string {
	c, inputs := g.completions([]episode.Episode{e})[0], map[string]string{}
	for i, name := range g.functions.Names() {
		inputs[name] = g.functions.DescribeInput(i, c)
	}
	return inputs
}

// AnswerRule names what extracts the answers for the built-in rewards, or is "".
func (g *Grader) AnswerRule() string {
	if g.scorer == nil {
		return ""
	}
	return g.scorer.AnswerRule()
}
