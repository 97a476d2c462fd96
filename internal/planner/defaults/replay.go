package defaults

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/train"
)

// ErrReplayObjective rejects replay for DPO and GRPO.
var ErrReplayObjective = exit.User(errors.New("--replay and data.replay apply only to supervised training; leave them out, " +
	"and limit the drift with train.dpo.beta or train.grpo.beta"))

// addReplay turns on replay in r, which has surveyed the user's rows without it, and makes a sequence hold its examples.
func (c *Chooser) addReplay(ctx context.Context, r *Reader, s *survey) error {
	if c.cfg.Data.Replay == 0 {
		return nil
	} else if s.pairs {
		return ErrReplayObjective
	}
	r.Settings.Replay = c.cfg.Data.Replay
	all := train.Work{Data: r.Settings}
	all.Data.Holdout = 0                              // the most rows need the most prompts
	if task := c.cfg.Train.Task; len(task.Path) > 0 { // longer prompts may replace those that the task has
		all.Train.Task = task
	}
	d, err := all.OpenData(ctx, r.Model.Config, r.Model.Tokenizer, nil)
	if err != nil {
		return cmp.Or(ctx.Err(), exit.User(err))
	}
	for _, p := range d.ReplayPrompts() {
		s.longestReplay = max(s.longestReplay, len(p.IDs)+p.MaxTokens)
	}
	if !c.fixed[stepsize.LengthKey] && s.longestReplay > 0 {
		s.length = max(s.length, min(roundUp(s.longestReplay, stepsize.LengthUnit), r.Model.Config.MaxPositions))
	}
	if len(d.ReplayPrompts()) > 0 && teachesStyle(sampleExchanges(r.Settings, d)) {
		r.Log("warning: the rows answer ordinary prompts in free text, and no system prompt or instruction marks them as a task; " +
			"if they teach a style or persona for every reply, replay works against it, so leave out --replay")
	}
	return d.Close()
}

// ownDocuments counts the training documents without those of replay.
func ownDocuments(d *data.Data) int {
	replayed, _ := d.Train.Replayed()
	return d.Train.Documents() - replayed
}

// exchange is a training example. message is its first user message, or "" if more than the template's default precedes that.
type exchange struct{ message, answer string }

// sampleExchanges returns nothing for plain text, and for data with images, which mark their task themselves.
func sampleExchanges(s data.Settings, d *data.Data) (sample []exchange) {
	const mark = "MESSAGE"
	tok := d.Tokenizer
	template, err := chat.LoadFrom(s.ChatTemplate, tok.Dir())
	if err != nil || d.Images.Len() > 0 {
		return nil
	}
	var openings []string
	for _, think := range []bool{false, true} {
		rendered, _ := generalprompts.Render(template, mark, think) // replay has rendered others
		opening, _, _ := strings.Cut(rendered, mark)
		openings = append(openings, opening)
	}
	untilSpecial := func(ids []int32) string {
		if end := slices.IndexFunc(ids, tok.Special); end >= 0 {
			ids = ids[:end]
		}
		return string(tok.Decode(nil, ids))
	}
	for prompt, reply := range d.Train.Exchanges() {
		x := exchange{answer: untilSpecial(reply)}
		for _, opening := range openings {
			if rest, found := strings.CutPrefix(string(tok.Decode(nil, prompt)), opening); found {
				x.message = untilSpecial(tok.Encode(nil, rest))
			}
		}
		sample = append(sample, x)
		if len(sample) == classifiedRows {
			break
		}
	}
	return sample
}

// teachesStyle reports whether most examples answer in free text, and have prompts that a model cannot tell from
// general ones: short, without a system prompt, and without an instruction that most begin or end with.
func teachesStyle(sample []exchange) bool {
	const maxPromptWords = 80
	var answers []string
	var shortPrompts [][]string // the words of those that are answered in prose
	for _, x := range sample {
		answers = append(answers, x.answer)
		words := strings.Fields(x.message)
		if isProse(x.answer) && 0 < len(words) && len(words) <= maxPromptWords {
			shortPrompts = append(shortPrompts, words)
		}
	}
	if 2*len(shortPrompts) <= len(sample) || shareInstruction(shortPrompts) {
		return false
	}
	noCalls := make([]string, len(answers))
	return score.Classify(answers, noCalls) == score.Text
}

// isProse reports whether an answer is longer than a label.
func isProse(answer string) bool {
	const minWords, minBytes = 4, 40 // some languages have no spaces
	return len(strings.Fields(answer)) >= minWords || len(answer) >= minBytes
}

// shareInstruction reports whether most prompts begin with the same words, up to a colon, or end with them.
func shareInstruction(prompts [][]string) bool {
	const instructionWords = 3
	var starts, ends []string
	for _, words := range prompts {
		n := min(len(words), instructionWords)
		start, _, _ := strings.Cut(strings.Join(words[:n], " "), ":")
		starts = append(starts, start)
		ends = append(ends, strings.Join(words[len(words)-n:], " "))
	}
	_, sameStart := score.MostFrequent(starts)
	_, sameEnd := score.MostFrequent(ends)
	return 2*max(sameStart, sameEnd) > len(prompts)
}
