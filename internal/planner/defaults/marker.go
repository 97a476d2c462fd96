package defaults

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/trained"
)

const (
	answerMarkerKey  = "train.task.answer_marker"
	answerPatternKey = "train.task.answer_pattern"
	aliasesKey       = "train.task.aliases"
	// minNumericShare of the answers must be numbers for last_number. The other rows earn nothing without a box,
	// so below nearlyAllShare, data.system asks for one if it can.
	minNumericShare, nearlyAllShare = 0.9, 0.99
)

// markerForm is how prompts ask for a marker.
type markerForm struct {
	marker      score.Marker
	name        string
	request     lazyregexp.Regexp
	instruction string
}

// requestLead matches the words before a form that a prompt asks for, as in "finish with a line that reads".
const requestLead = `(?i:\b(?:reads?|reading|says?|saying|with|form|format|as|line|write|writing|like|after|by|output|exactly)(?::\s+| )["'“\x60*]*)`

var markerForms = []markerForm{
	{score.Boxed, `\boxed{}`, lazyregexp.New(`\\?boxed ?\{|\\boxed`), `Reason step by step, and put your final answer in \boxed{}.`},
	{score.Tags, "<answer>", lazyregexp.New(`<answer>`), "Reason step by step, and put your final answer between <answer> and </answer>."},
	// A Markdown heading or a comment is no request, and neither is the cue "Answer:" at the end of a prompt.
	{score.Hashes, "####", lazyregexp.New(`(?m)(?:["'“\x60]|\b(?:after|with|by|as|form|format|using):? )####|^#### *(?:[-\d<\[{$]+[^.]|(?i:answer|number)\b *$)`), `Reason step by step, and end with "#### " and your final answer.`},
	{score.Line, "an Answer: line", lazyregexp.New(`(?:Answer|ANSWER)\**:\** *(?:["'”\x60](?:\W|$)|[<\[{][A-Za-z _]+[>\]}]|\$[A-Za-z]{3}|[XN]\b|\.\.\.)|` + requestLead + `(?:Final )?(?:Answer|ANSWER|[Ff]inal answer)\**:`), `Reason step by step, and end with a line "Answer: " and your final answer.`},
	{score.Phrase, `"the answer is"`, lazyregexp.New(`(?i)(?:["'“\x60]|` + requestLead + `)(?:(?:so|therefore|thus),? )?the (?:final |correct |best )?answer is\b`), `Reason step by step, and end with "The answer is " and your final answer.`},
}

// patternForms are requests for which there is no marker. $1 stands for the request's group.
var patternForms = []struct {
	request lazyregexp.Regexp
	pattern string
}{
	{lazyregexp.New(`</((?i:solution|result|final_answer|final))>`), `(?s)<$1>(.*?)</$1>`},
	{lazyregexp.New(`"((?i:answer|final_answer))" ?:`), `"$1"\s*:\s*"?([^"\n]*?)"?\s*(?:,\s*"|\})`},
}

// messageText returns a prompt without most of the chat template's own tokens, which could look like a request.
func messageText(p *data.Prompt) (content string) {
	input := gjson.Parse(p.Input)
	if !input.IsArray() {
		system, _, _ := strings.Cut(p.Prompt, input.Str) // data.system is not in Input
		return system + "\n" + input.Str
	}
	for _, m := range input.Array() {
		content += m.Get("content").String() + "\n"
	}
	return content
}

// samplePrompts returns evenly spaced prompts.
func samplePrompts(prompts []*data.Prompt) []*data.Prompt {
	sample := make([]*data.Prompt, min(len(prompts), classifiedRows))
	for i := range sample {
		sample[i] = prompts[i*len(prompts)/len(sample)]
	}
	return sample
}

// followRequest sets the marker or the pattern that most prompts ask for, if there is one.
func (c *Chooser) followRequest(prompts []*data.Prompt) (found bool) {
	sample := samplePrompts(prompts)
	for _, f := range markerForms {
		if most(sample, func(p *data.Prompt) bool { return f.request.MatchString(messageText(p)) }) {
			c.set(answerMarkerKey, f.marker, "the prompts ask for %s", f.name)
			return true
		}
	}
	for _, f := range patternForms {
		var request []string
		isRequested := func(p *data.Prompt) bool {
			m := f.request.FindStringSubmatch(messageText(p))
			if m != nil {
				request = m
			}
			return m != nil && (score.Parse(p.Answer).Kind() != score.JSON || strings.HasPrefix(m[0], "<")) // JSON is compared whole
		}
		if most(sample, isRequested) {
			c.set(answerPatternKey, strings.ReplaceAll(f.pattern, "$1", request[1]), "the prompts ask for %q", strings.TrimLeft(request[0], `"'“`))
			return true
		}
	}
	return false
}

func (f markerForm) marksAnswer(p *data.Prompt) bool {
	_, found := f.marker.Find(p.Answer, false)
	return found
}

// marksAnswers reports whether a reply may have other text beside its answer.
func (c *Chooser) marksAnswers() bool {
	t := c.cfg.Train.Task
	return t.AnswerPattern != "" || t.AnswerMarker != task.AutoMarker && t.AnswerMarker != string(score.None)
}

// chooseMarker decides which part of a reply the answer reward compares. An untrained model seldom gives
// a bare answer, and without a right reply there is nothing to reinforce. Most rows decide, and the
// scorer's self-check names the others.
func (c *Chooser) chooseMarker(prompts []*data.Prompt) error {
	answered := slices.DeleteFunc(slices.Clone(prompts), func(p *data.Prompt) bool { return !p.HasAnswer() })
	switch {
	case !c.usesAnswerReward():
		return nil
	case len(answered) == 0:
		if c.omitted != nil {
			return nil // the run's own check names its keys
		}
		return exit.User(fmt.Errorf(`--reward answer: no row has an answer among the columns %.40q; name its column with --answer-column, or use another reward`, (&data.Prompts{Train: prompts}).Columns()))
	case len(c.cfg.Train.GRPO.Rewards) == 1 && !c.cfg.Train.GRPO.HasEnvironment() &&
		float64(len(answered)) < c.cfg.Data.MinKept*float64(len(prompts)):
		first := prompts[slices.IndexFunc(prompts, func(p *data.Prompt) bool { return !p.HasAnswer() })]
		return exit.User(fmt.Errorf("%d of %d prompts have no answer (the first is %s), so the only reward, answer, cannot score them%s",
			len(prompts)-len(answered), len(prompts), first.Where,
			text.Remedies("name its column with gofsdp init --answer-column", "remove those rows", "add --set data.min_kept=0")))
	case len(answered) < len(prompts):
		c.Notes = append(c.Notes, fmt.Sprintf("the answer reward skips the prompts without an answer: %d of %d", len(prompts)-len(answered), len(prompts)))
	}
	if err := c.unwrapAnswers(answered); err != nil {
		return err
	}
	answers := make([]string, len(answered))
	for i, p := range answered {
		answers[i] = c.shortAnswer(p)
	}
	c.noteAmbiguousAnswers(answered)
	if c.fixed[answerPatternKey] || c.fixed[answerMarkerKey] {
		c.requestFixedMarker(answered)
		return nil
	}
	if !c.followRequest(answered) {
		c.guessMarker(answered, answers)
	}
	return c.checkRequests(answered)
}

// maxOtherRequests is the share of prompts that may seem to ask for another marker, as in a quoted text.
const maxOtherRequests = 0.2

// checkRequests rejects a chosen marker if many prompts ask only for another, so that a reply that obeys them would earn nothing.
func (c *Chooser) checkRequests(prompts []*data.Prompt) error {
	marker := c.cfg.Train.Task.AnswerMarker
	own := slices.IndexFunc(markerForms, func(f markerForm) bool { return string(f.marker) == marker })
	if marker == string(score.LastNumber) || c.cfg.Train.Task.AnswerPattern != "" { // the last number may be in any marker
		return nil
	}
	sample := samplePrompts(prompts)
	var others []string
	for _, p := range sample {
		message := messageText(p)
		isRequested := func(f markerForm) bool { return f.request.MatchString(message) }
		if i := slices.IndexFunc(markerForms, isRequested); i >= 0 && (own < 0 || !isRequested(markerForms[own])) {
			others = append(others, p.Where+" for "+markerForms[i].name)
		}
	}
	if float64(len(others)) <= maxOtherRequests*float64(len(sample)) {
		return nil
	}
	return exit.User(fmt.Errorf("the prompts ask for the answer in different forms, such as %s, but the reward answer reads only one%s",
		others[0], text.Remedies(`make all prompts ask for one form, such as \boxed{}`, "use a Python reward",
			"choose one, as with --set "+answerMarkerKey+"=boxed")))
}

// guessMarker chooses by the answers, for prompts that ask for no marker.
func (c *Chooser) guessMarker(answered []*data.Prompt, answers []string) {
	if earlier, _ := trained.ReadRecord(c.Model.Local); earlier.ReplyMarker != "" {
		c.set(answerMarkerKey, earlier.ReplyMarker, "the model was trained to mark its answers so")
		return
	}
	numbers, formulas := 0, 0
	letters := len(slices.DeleteFunc(slices.Clone(answers), func(answer string) bool { return !score.IsLetter(answer) }))
	if 2*letters > len(answers) {
		f := markerForms[0]
		if letters == len(answers) {
			f.instruction = `Reason step by step, and put the letter of your answer in \boxed{}.`
		}
		c.requestMarker(f, answered)
		return
	}
	if !score.AreCodes(answers) {
		for _, answer := range answers {
			if score.IsNumber(answer) && !strings.Contains(answer, "frac") { // a model would box a fraction in LaTeX
				numbers++
			} else if score.IsMath(answer) {
				formulas++
			}
		}
	}
	if share := float64(numbers) / float64(len(answered)); share >= nearlyAllShare || share >= minNumericShare && !c.canRequest(answered) {
		c.set(answerMarkerKey, score.LastNumber, "%d of %d answers are numbers, so a reply's box or else its last number is compared", numbers, len(answered))
		return
	}
	for _, f := range markerForms {
		if most(answered, f.marksAnswer) || f.marker == score.Boxed && 2*(numbers+formulas+letters) > len(answers) {
			c.requestMarker(f, answered)
			return
		}
	}
	if most(answered, func(p *data.Prompt) bool { return p.ToolCalls == "" && score.Parse(p.Answer).Kind() == score.Text }) {
		c.Notes = append(c.Notes, fmt.Sprintf("the answer reward needs the exact text, such as %.40q; if the model never replies with just that%s",
			answered[0].Answer, text.Remedies("ask for it in data.system", "set "+answerMarkerKey)))
	}
}

var (
	jsonRequest = lazyregexp.New(`(?i)json|\{\s*["']`)
	listRequest = lazyregexp.New(`(?i)json|\b(?:list|array)s?\b|\[\s*["']`)
)

// unwrapAnswers handles the answers that a dataset wraps for its own reward function, and that no reply would equal:
// lists of one item become aliases, and other lists of texts and verl's objects are rejected unless the prompts ask for them.
// Only init does this.
func (c *Chooser) unwrapAnswers(prompts []*data.Prompt) error {
	if c.omitted != nil || c.fixed[answerPatternKey] {
		return nil
	}
	if !slices.ContainsFunc(prompts, func(p *data.Prompt) bool { return len(score.Items(p.Answer)) != 1 }) {
		c.set(aliasesKey, true, "each answer is a list of one item, so a reply may give just that")
	}
	isUnaskedList := func(p *data.Prompt) bool {
		return score.Items(p.Answer) != nil && gjson.Get(p.Answer, "0").Type == gjson.String && !listRequest.MatchString(messageText(p))
	}
	if !c.fixed[aliasesKey] && !c.cfg.Train.Task.Aliases && most(prompts, isUnaskedList) {
		return exit.User(fmt.Errorf("--reward answer: the answers are lists, such as %s, but the prompts do not ask for one%s",
			text.Safef("%.60s", prompts[0].Answer), text.Remedies("if each item is a right answer, add --set "+aliasesKey+"=true",
				"if a reply must be the whole list in JSON, add --set "+aliasesKey+"=false")))
	}
	isUnasked := func(p *data.Prompt) bool {
		isObject := gjson.Get(p.Row, "reward_model.ground_truth").IsObject() && strings.HasPrefix(p.Answer, "{")
		return isObject && !jsonRequest.MatchString(messageText(p))
	}
	if !most(prompts, isUnasked) {
		return nil
	}
	return exit.User(fmt.Errorf("--reward answer: the answers are objects, such as %s, but the prompts do not ask for JSON%s",
		text.Safef("%.60s", prompts[0].Answer), text.Remedies("select a member with --answer-column reward_model.ground_truth.NAME",
			"ask for JSON in the prompts", "use a Python reward")))
}

// shortAnswer returns the marked result of a worked solution, the first of aliases, or else all of the answer.
func (c *Chooser) shortAnswer(p *data.Prompt) string {
	if answer, found := score.Boxed.FindExpected(p.Answer); found {
		return answer
	} else if items := score.Items(p.Answer); items != nil && c.cfg.Train.Task.Aliases {
		return items[0]
	}
	return p.Answer
}

// requestFixedMarker asks for a given marker, unless the prompts do.
func (c *Chooser) requestFixedMarker(prompts []*data.Prompt) {
	for _, f := range markerForms {
		isRequested := func(p *data.Prompt) bool { return f.request.MatchString(messageText(p)) }
		if t := c.cfg.Train.Task; string(f.marker) == t.AnswerMarker && t.AnswerPattern == "" && !most(prompts, isRequested) {
			c.requestMarker(f, prompts)
		}
	}
}

// canRequest reports whether data.system is open, and would reach the prompts.
func (c *Chooser) canRequest(prompts []*data.Prompt) bool {
	hasSystem := func(p *data.Prompt) bool { return gjson.Get(p.Input, "0.role").Str == "system" }
	return c.chooses("data.system") && !slices.ContainsFunc(prompts, func(p *data.Prompt) bool { return !p.Chat }) && !most(prompts, hasSystem)
}

// requestMarker sets a marker that the prompts do not ask for, and asks for it where data.system can.
func (c *Chooser) requestMarker(f markerForm, prompts []*data.Prompt) {
	if c.canRequest(prompts) {
		c.set("data.system", f.instruction, "tells the model how to mark its answer; use it with the trained model too")
		c.set(answerMarkerKey, f.marker, "data.system asks for %s", f.name)
		return
	}
	c.set(answerMarkerKey, f.marker, "the answers are letters, formulas or worked solutions")
	c.Notes = append(c.Notes, fmt.Sprintf("the prompts do not ask for %s, without which a reply must be the bare answer; add to them or to their system message: %s", f.name, f.instruction))
}

var decimalComma = lazyregexp.New(`^-?\d+,\d\d?$`)

// noteAmbiguousAnswers says how answers are compared whose author may have meant something else.
func (c *Chooser) noteAmbiguousAnswers(prompts []*data.Prompt) {
	note := func(minShare float64, applies func(*data.Prompt) bool, kind, advice string) {
		rows := slices.DeleteFunc(slices.Clone(prompts), func(p *data.Prompt) bool { return !applies(p) })
		if float64(len(rows)) > minShare*float64(len(prompts)) {
			c.Notes = append(c.Notes, text.Safef("%d of %d answers are %s, such as %.60s; %s",
				len(rows), len(prompts), kind, rows[0].Answer, advice))
		}
	}
	note(0, func(p *data.Prompt) bool {
		isInterval := !strings.Contains(p.Answer, `"`) && !gjson.Get(p.Row, "answer").IsArray()
		return !c.fixed[aliasesKey] && !c.cfg.Train.Task.Aliases && !isInterval && score.Items(p.Answer) != nil
	}, "lists", "a reply must give the whole list as JSON; if each item is a right answer, add --set "+aliasesKey+"=true")
	note(0.1, func(p *data.Prompt) bool { return decimalComma.MatchString(p.Answer) },
		"read as two numbers", "if that is a decimal comma, replace it with a point")
}
