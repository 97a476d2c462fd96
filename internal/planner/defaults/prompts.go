package defaults

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// The limits of a GRPO run; README.md gives the rules.
const (
	// Each held-out prompt costs a generated reply in every evaluation.
	maxHeldOutPrompts, evalPrompts = 256, 128

	// Completion lengths, in tokens.
	directLength, smallModelLength, reasoningLength, thinkingLength, maxCompletionLength = 32, 256, 512, 2048, 4096
	// maxGroupTokens bounds the completions that share a sequence with their prompt, and so the activations.
	maxGroupTokens = 2048
	// Models below this size get no room for reasoning unless the data asks for it.
	minReasoningParams = 3e8
	// Models below this size get room for a short explanation.
	smallModelParams = 1e9
)

// measurePrompts is measureExamples for prompts. It decides how answers are marked, lets size choose the
// lengths, and reads the prompts into c.Data.
func (c *Chooser) measurePrompts(ctx context.Context, d *data.Data, size func(context.Context, *data.Data) error) (err error) {
	r := c.Reader
	if err := c.chooseMarker(AllPrompts(d)); err != nil {
		return err
	}
	if r.Settings.System != c.cfg.Data.System { // chooseMarker's instruction makes the prompts longer
		r.Settings.System = c.cfg.Data.System
		if d, err = r.Open(ctx, nil); err != nil { // prompts hold no resources
			return err
		}
	}
	c.survey.scale = sample.ScaleOf(ctx)
	if err := size(ctx, d); err != nil {
		return err
	}
	return c.splitPrompts(ctx, d)
}

// AllPrompts returns the training and the held-out prompts of d.
func AllPrompts(d *data.Data) []*data.Prompt {
	return slices.Concat(d.Prompts.Train, d.Prompts.HeldOut)
}

// splitPrompts follows the choice of the lengths. It chooses the held-out share of d, and reads the prompts into c.Data.
func (c *Chooser) splitPrompts(ctx context.Context, d *data.Data) (err error) {
	r, g, prompts := c.Reader, c.cfg.Train.GRPO, AllPrompts(d)
	if len(c.cfg.Data.Validation) == 0 {
		share := promptHoldout(prompts, g.EnvironmentFactory != "" || g.Episode != "", c.survey.scale.Train)
		c.set("data.holdout", fmt.Sprintf("%.2g", share), "the share of the prompts that is kept for evaluation")
	}
	s, chosen := &r.Settings, c.cfg.Data
	s.SequenceLength = chosen.SequenceLength
	s.Holdout = chosen.Holdout
	s.LongRows = chosen.LongRows
	s.CompletionLength = g.MaxCompletionLength
	s.Images.Observed = g.MaxEpisodeImages > 0
	s.PromptLength = g.MaxPromptLength
	if c.Data, err = r.Open(ctx, r.logOnce); err != nil {
		return err
	}
	c.survey.scale, c.Chats = sample.ScaleOf(ctx), prompts[0].Chat
	if s.Template.Chat {
		c.set(chatKey, true, "prompts that are text become chats; false leaves them plain, as TRL does")
	}
	return nil
}

// lengthLimit returns the longest sequence that the model and the user allow.
func (c *Chooser) lengthLimit(m *Model) int {
	if c.fixed["data.sequence_length"] {
		return c.cfg.Data.SequenceLength
	}
	return min(m.Config.MaxPositions, cmp.Or(c.cfg.Data.MaxSequenceLength, maxLength), maxLength)
}

// PromptLengths returns the tokens of each prompt of d, with added more.
func PromptLengths(d *data.Data, added int) (lengths []int64) {
	for _, p := range AllPrompts(d) {
		lengths = append(lengths, int64(len(p.PromptIDs)+added))
	}
	return lengths
}

// ChooseLengths sets the length of a completion and of a sequence, in Hooks.SizePrompts.
// Tools make a prompt longer by up to added tokens.
func (c *Chooser) ChooseLengths(d *data.Data, added int) {
	m, prompts, lengths, scale := c.Model, AllPrompts(d), PromptLengths(d, added), c.survey.scale
	g := &c.cfg.Train.GRPO
	if c.fixed[stepsize.LengthKey] && c.fixed["train.grpo.max_completion_length"] {
		c.growLength(d.Prompts.Longest+g.MaxCompletionLength, roundUp(d.Prompts.Longest+GroupLength(g), lengthUnit))
	}
	limit := c.lengthLimit(m)
	prompt := withMargin(surveyOf(lengths, true, c.cfg.Data.LongRows == "drop", limit).needed, scale)
	if !c.fixed[stepsize.LengthKey] && !scale.Sampled() {
		c.noteOutliers(lengths)
	}
	completion, reason := c.completionLength(m, d, prompts)
	longest := d.Prompts.Longest + added
	if c.hasTools() {
		prompt = cmp.Or(g.MaxPromptLength, min(episodePromptLength(lengths, prompt, added), limit))
		completion, reason = c.episodeLength(completion)
	}
	if room := max(limit-prompt, limit/4, 1); completion > room {
		completion, reason = room, fmt.Sprintf("what the prompts leave of %d tokens", limit)
	}
	c.set("train.grpo.max_completion_length", completion, "%s; raise it if many replies are cut off", reason)
	c.set("data.sequence_length", min(roundUp(prompt+GroupLength(g), lengthUnit), limit),
		"holds a prompt (median %d, longest %d tokens) and the completions that share it", lengths[len(lengths)/2], longest)
	if c.hasTools() {
		c.set("train.grpo.max_prompt_length", max(min(prompt, c.cfg.Data.SequenceLength-g.MaxCompletionLength), 1), "the longest prompt that is kept, and %d tokens for the schemas and any text from reset", added)
	}
	if g.MaxPromptLength > 0 && d.Prompts.Longest > g.MaxPromptLength {
		c.set("data.long_rows", "drop", "leaves out prompts that exceed train.grpo.max_prompt_length")
	} else if scale.Sampled() || d.Prompts.Longest+g.MaxCompletionLength > c.cfg.Data.SequenceLength {
		c.set("data.long_rows", "drop", "leaves out prompts without room for a completion")
	}
}

// GroupLength returns the tokens of the completions that share a sequence with their prompt.
func GroupLength(g *grpo.Settings) int {
	return max(g.MaxCompletionLength, min(g.NumGenerations*g.MaxCompletionLength, maxGroupTokens))
}

func roundUp(n, unit int) int { return (n + unit - 1) / unit * unit }

// solutionLength returns the tokens of a long text in the column "solution", from a sample of the rows.
func solutionLength(d *data.Data, prompts []*data.Prompt) int {
	lengths := make([]int, min(len(prompts), classifiedRows))
	for i := range lengths {
		lengths[i] = len(d.Tokenizer.Encode(nil, gjson.Get(prompts[i*len(prompts)/len(lengths)].Row, "solution").String()))
	}
	slices.Sort(lengths)
	return lengths[len(lengths)*95/100]
}

// completionLength returns room for the replies that the rewards are likely to need, and the reason.
func (c *Chooser) completionLength(m *Model, d *data.Data, prompts []*data.Prompt) (tokens int, reason string) {
	thinking, _ := d.ThinkingReplies()
	parameters, marked := m.Config.NumParams(), c.usesAnswerReward() && c.marksAnswers()
	exact := c.usesAnswerReward() && !marked
	switch {
	case thinking > 0:
		c.explain("train.grpo.enable_thinking", "the model thinks before it answers; false, with shorter completions, trains much faster")
		fallthrough
	case most(prompts, func(p *data.Prompt) bool { return strings.HasSuffix(strings.TrimSpace(p.Prompt), "<think>") }):
		tokens, reason = thinkingLength, "room for a think block"
	case !marked && (exact || parameters < minReasoningParams) &&
		most(prompts, (*data.Prompt).HasAnswer) && !most(prompts, asksForReasoning):
		tokens, reason = directLength, "room for a direct answer"
	case parameters < smallModelParams:
		tokens, reason = smallModelLength, "room for a short explanation"
	default:
		tokens, reason = reasoningLength, "room for reasoning, as in TRL"
	}
	answers := make([]int, len(prompts))
	for i, p := range prompts {
		answers[i] = len(d.Tokenizer.Encode(nil, p.Answer+p.ToolCalls))
	}
	slices.Sort(answers)
	if n := min(roundUp(2*answers[len(answers)*95/100], directLength), maxCompletionLength); n > tokens {
		tokens, reason = n, "twice the length of a long answer in the data"
	}
	if n := min(roundUp(solutionLength(d, prompts), directLength), thinkingLength); marked && n > tokens {
		tokens, reason = n, "the length of a long worked solution in the data"
	}
	if n := reward.LengthAbovePenalties(c.cfg.Train.GRPO.Rewards, tokens); n > tokens {
		tokens, reason = n, "exceeds the length at which the penalty starts"
	}
	return tokens, reason
}

var reasoningRequest = lazyregexp.New(`(?i)\b(think|reason|reasoning|step.by.step|explain|show your work)\b`)

// asksForReasoning reads Input, because a chat template may print think tags of its own.
func asksForReasoning(p *data.Prompt) bool { return reasoningRequest.MatchString(p.Input) }

// most reports whether a condition holds for more than half of the prompts.
func most(prompts []*data.Prompt, condition func(*data.Prompt) bool) bool {
	return 2*len(slices.DeleteFunc(slices.Clone(prompts), condition)) < len(prompts)
}

func (c *Chooser) usesAnswerReward() bool {
	return slices.Contains(c.cfg.Train.GRPO.Rewards, string(reward.Answer))
}
