package starter

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/modelfile/rowrecord"
	"github.com/gofsdp/gofsdp/internal/training/reward"
	"github.com/gofsdp/gofsdp/internal/training/score"
)

const (
	answerMarkerKey  = "train.task.answer_marker"
	answerPatternKey = "train.task.answer_pattern"
	aliasesKey       = "train.task.aliases"
	// minNumericShare of the answers must be numbers for last_number.
	minNumericShare = 0.9
)

// markerForm is how prompts ask for a marker.
type markerForm struct {
	marker      score.Marker
	name        string
	request     *regexp.Regexp
	instruction string
}

var markerForms = []markerForm{
	{score.Boxed, `\boxed{}`, regexp.MustCompile(`\\?boxed ?\{|\\boxed`), `Reason step by step, and put your final answer in \boxed{}.`},
	{score.Tags, "<answer>", regexp.MustCompile(`<answer>`), "Reason step by step, and put your final answer between <answer> and </answer>."},
	// A Markdown heading is no request, and neither is the cue "Answer:" at the end of a prompt.
	{score.Hashes, "####", regexp.MustCompile(`(?m)[^#\n] *####|^#### *(?:[-\d<\[{$]+[^.]|(?i:answer|number)\b *$)`), `Reason step by step, and end with "#### " and your final answer.`},
	{score.Line, "an Answer: line", regexp.MustCompile(`(?i:answer)\**:\** *(?:["'“”` + "`" + `<\[{(]|\$[A-Za-z]|[XN]\b|\.\.\.)`), `Reason step by step, and end with a line "Answer: " and your final answer.`},
}

// isRequested reads the messages, since the chat template's own tokens could look like a request.
func (f markerForm) isRequested(p *data.Prompt) bool {
	input := gjson.Parse(p.Input)
	if input.IsArray() {
		return slices.ContainsFunc(input.Array(), func(m gjson.Result) bool { return f.request.MatchString(m.Get("content").String()) })
	}
	system, _, _ := strings.Cut(p.Prompt, input.Str) // data.system is not in Input
	return f.request.MatchString(input.Str) || f.request.MatchString(system)
}

func (f markerForm) marksAnswer(p *data.Prompt) bool {
	_, found := f.marker.Find(p.Answer, false)
	return found
}

// marksAnswers reports whether a reply may have other text beside its answer.
func (c *Config) marksAnswers() bool {
	t := c.cfg.Train.Task
	return t.AnswerPattern != "" || t.AnswerMarker != rowrecord.AutoMarker && t.AnswerMarker != string(score.None)
}

// chooseMarker decides which part of a reply the answer reward compares. An untrained model seldom gives
// a bare answer, and without a right reply there is nothing to reinforce. Most rows decide, and the
// scorer's self-check names the others.
func (c *Config) chooseMarker(prompts []*data.Prompt) error {
	answered := slices.DeleteFunc(slices.Clone(prompts), func(p *data.Prompt) bool { return !p.HasAnswer() })
	switch {
	case !c.usesReward(reward.Answer):
		return nil
	case len(answered) == 0:
		return exit.User(fmt.Errorf(`--reward answer: no row has an answer among the columns %.40q; name its column "answer", "ground_truth" or "solution", `+
			`add --set 'data.template.prompt={{ COLUMN }}' --set 'data.template.completion={{ COLUMN }}', or use another reward`, (&data.Prompts{Train: prompts}).Columns()))
	case len(answered) < len(prompts):
		c.notes = append(c.notes, fmt.Sprintf("the answer reward skips the prompts without an answer: %d of %d", len(prompts)-len(answered), len(prompts)))
	}
	c.noteLists(answered)
	if c.fixed[answerPatternKey] || c.fixed[answerMarkerKey] {
		return nil
	}
	for _, f := range markerForms {
		if most(answered, f.isRequested) {
			c.set(answerMarkerKey, f.marker, "the prompts ask for %s", f.name)
			return nil
		}
	}
	numbers := 0
	for _, p := range answered {
		if answer := c.shortAnswer(p); score.IsNumber(answer) && !strings.Contains(answer, `frac`) { // a model would box those
			numbers++
		}
	}
	if float64(numbers) >= minNumericShare*float64(len(answered)) {
		c.set(answerMarkerKey, score.LastNumber, "%d of %d answers are numbers, so a reply's box or else its last number is compared", numbers, len(answered))
		return nil
	}
	for _, f := range markerForms {
		if most(answered, f.marksAnswer) || f.marker == score.Boxed && most(answered, func(p *data.Prompt) bool { return p.ToolCalls == "" && score.IsMath(c.shortAnswer(p)) }) {
			c.requestMarker(f, answered)
			return nil
		}
	}
	if most(answered, func(p *data.Prompt) bool { return p.ToolCalls == "" && score.Parse(p.Answer).Kind() == score.Text }) {
		c.notes = append(c.notes, fmt.Sprintf("the answer reward needs the exact text, such as %.40q; if the model never replies with just that, ask for it in data.system, or set %s",
			answered[0].Answer, answerMarkerKey))
	}
	return nil
}

// resultLine matches the end of a worked solution such as "The answer is: 72".
var resultLine = regexp.MustCompile(`\n(?:A:|(?i:(?:the )?(?:final )?answer(?: is)?):?) *(.+?)\s*$`)

// shortAnswer returns the marked result of a worked solution, the first of aliases, or else all of the answer.
func (c *Config) shortAnswer(p *data.Prompt) string {
	if answer, found := score.Boxed.FindExpected(p.Answer); found {
		return answer
	} else if m := resultLine.FindStringSubmatch(p.Answer); m != nil {
		return m[1]
	} else if items := score.Items(p.Answer); items != nil && c.cfg.Train.Task.Aliases {
		return items[0]
	}
	return p.Answer
}

// requestMarker sets a marker that the prompts do not ask for, and asks for it where data.system can.
func (c *Config) requestMarker(f markerForm, prompts []*data.Prompt) {
	hasSystem := func(p *data.Prompt) bool { return gjson.Get(p.Input, "0.role").Str == "system" }
	if !c.fixed["data.system"] && !slices.ContainsFunc(prompts, func(p *data.Prompt) bool { return !p.Chat }) && !most(prompts, hasSystem) {
		c.set("data.system", f.instruction, "tells the model how to mark its answer; use it with the trained model too")
		c.set(answerMarkerKey, f.marker, "data.system asks for %s", f.name)
		return
	}
	c.set(answerMarkerKey, f.marker, "the answers are formulas or worked solutions")
	c.notes = append(c.notes, fmt.Sprintf("the prompts do not ask for %s, without which a reply must be the bare answer; add to them or to their system message: %s", f.name, f.instruction))
}

// noteLists says how answers that are lists are compared.
func (c *Config) noteLists(prompts []*data.Prompt) {
	lists := slices.DeleteFunc(slices.Clone(prompts), func(p *data.Prompt) bool {
		return !strings.Contains(p.Answer, `"`) && !gjson.Get(p.Row, "answer").IsArray() || score.Items(p.Answer) == nil
	})
	if len(lists) > 0 && !c.fixed[aliasesKey] {
		c.notes = append(c.notes, fmt.Sprintf("%d of %d answers are lists, such as %.60s, and a reply must give the whole list as JSON; if each item is a right answer, add --set %s=true",
			len(lists), len(prompts), lists[0].Answer, aliasesKey))
	}
}
