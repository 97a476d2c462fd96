package task

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/openai"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Question returns example i. Its Answer is the part that is compared.
func (t *Task) Question(i int) *data.Question { return &t.examples[i].Question }

// IsFreeText reports whether most answers are sentences, which a good reply need not match.
func (t *Task) IsFreeText() bool { return t.hasSentences }

// Verdict is a scored reply, with the field names of record.ScoredReply.
type Verdict struct {
	Reply   string `json:"reply"`
	Answer  string `json:"answer"`
	Correct bool   `json:"correct"`
	CutOff  bool   `json:"cut_off"`

	Question string `json:"question,omitempty"`
	record.Grade
	record.ReplySource `json:"origin,omitzero"`
	Summary            *record.RepliesSummary `json:"summary,omitempty"`
}

// SameAnswer compares two replies to one example by value, since servers reformat tool calls.
func (v *Verdict) SameAnswer(other *Verdict) bool {
	// A long wrong answer is cut where the task's longest right one ends, which depends on the sample of rows.
	sameReply := v.Reply == other.Reply || other.CutOff && other.Reply != "" && strings.HasPrefix(v.Reply, other.Reply)
	if v.Answer == other.Answer || sameReply && !v.Correct && !other.Correct {
		return true
	}
	a, b := parseAnswer(withCallTags(v.Answer)), parseAnswer(withCallTags(other.Answer))
	return a.Kind() != score.Text && (score.Match(a, b) || score.Match(b, a))
}

// withCallTags gives a call in Llama 3's form the form in which a server's calls are printed. Other text stays as it is.
func withCallTags(answer string) string {
	name, arguments := gjson.Get(answer, "name"), gjson.Get(answer, "parameters")
	if !gjson.Valid(answer) || !name.Exists() || !arguments.IsObject() {
		return answer
	}
	return fmt.Sprintf(`<tool_call>{"name": %s, "arguments": %s}</tool_call>`, name.Raw, arguments.Raw)
}

// CompareVerdicts returns the graded score of after and its paired change from before, or nil if the task has
// none. Both have a verdict for each of the examples with these indices.
func (t *Task) CompareVerdicts(indices []int, before, after []*Verdict) *record.GradedScore {
	paired := *t
	paired.examples = make([]example, len(indices))
	for k, i := range indices {
		paired.examples[k] = t.examples[i]
	}
	return paired.Result(paired.outcomeOf(before), paired.outcomeOf(after), 0).Graded
}

func (t *Task) outcomeOf(verdicts []*Verdict) *Outcome {
	o := &Outcome{}
	var got []score.Answer
	for _, v := range verdicts {
		o.correct = append(o.correct, v.Correct)
		o.answers = append(o.answers, reply{text: v.Answer})
		got = append(got, parseAnswer(v.Answer))
	}
	o.replies = o.answers
	want, _ := t.wanted()
	t.summarize(o, want, got)
	return o
}

// ScoreServed scores a server's replies to the examples with these indices, of which there is at least one.
// The result has no probabilities.
func (t *Task) ScoreServed(indices []int, served []openai.Reply) (*record.Task, []Verdict) {
	answered := *t
	answered.examples = make([]example, len(indices))
	replies := make([]reply, len(indices))
	limit := t.commonLimit(t.format)
	for k, i := range indices {
		x := t.examples[i]
		answered.examples[k] = x
		generated := decode.Reply{IDs: t.tok.Encode(nil, generatedText(x, served[k])), Finish: decode.Length}
		if !served[k].CutOff {
			generated.IDs = append(generated.IDs, 0) // stands for the stop token, which is never decoded
			generated.Finish = decode.Stop
		}
		replies[k] = t.splitReply(t.format, limit, x, generated)
	}
	o := answered.compare(replies)
	o.details.Confidence = nil
	verdicts := make([]Verdict, len(indices))
	var wrong []int
	for k, r := range answered.Replies(o) {
		verdicts[k] = Verdict{r.Reply, strings.ToValidUTF8(r.Answer, "\uFFFD"), r.Correct, r.CutOff, r.Question, r.Grade, r.ReplySource, r.Summary}
		if !o.correct[k] {
			wrong = append(wrong, k)
		}
	}
	o.wrong = answered.mostConfident(o, wrong)
	for k := range o.wrong {
		o.wrong[k].LogProb = nil
	}
	return answered.Result(nil, o, 0), verdicts
}

// generatedText undoes a server's parsing of reasoning and calls. Reasoning never becomes the answer.
func generatedText(x example, r openai.Reply) string {
	text := r.Content
	for _, call := range r.Calls {
		if text != "" {
			text += "\n"
		}
		text += fmt.Sprintf("<tool_call>\n{\"name\": %s, \"arguments\": %s}\n</tool_call>", rows.AppendString(nil, call.Name), call.Arguments)
	}
	if x.ToolCalls != "" && x.want.Kind() != score.Calls { // the template has its own form of calls
		if want, err := score.ParseCallList(x.ToolCalls); err == nil && score.Match(want, parseAnswer(text)) {
			text = x.expected
		}
	}
	opened := openThinkTag(x.Prompt)
	tag := thinkTags[max(0, slices.IndexFunc(thinkTags, func(tag struct{ open, close string }) bool { return tag.open == opened }))]
	reasoningIsHidden := opened != "" && !r.CutOff && !strings.Contains(text, tag.close)
	if r.Reasoning == "" && !reasoningIsHidden {
		return text
	}
	return strings.TrimPrefix(tag.open, opened) + r.Reasoning + tag.close + text
}
