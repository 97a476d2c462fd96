package serving

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/training/score"
	"github.com/gofsdp/gofsdp/record"
)

const (
	maxSampleRows, maxSampleTokens = 200, 1 << 20
	// maxRecordedBytes bounds the system prompt and the tools in a run's record.
	maxRecordedBytes = 64 << 10
	// sharedSystemShare is the share of the rows that must have a system prompt for it to be the model's.
	sharedSystemShare = 0.9
)

// ExactAnswers is the kind of answers that are short or marked, but of no kind that package score names.
const ExactAnswers = "scored by exact match"

// The values of record.Serving.ToolFormat.
const jsonCalls, xmlCalls, llamaCalls, otherCalls = "json", "xml", "llama", "other"

const (
	probeSystem, probeUser, probeReply = "PROBE-SYSTEM", "PROBE-USER", "PROBE-REPLY"
	probeTools                         = `[{"type":"function","function":{"name":"probe_tool","description":"d","parameters":{"type":"object","properties":{}}}}]`
)

var (
	toolList      = regexp.MustCompile(`(?s)<tools>\s*(\{.*?)\s*</tools>`)
	markedAnswer  = regexp.MustCompile(`\n#### |\\boxed\{|<answer>|(?i:answer(:| is) .{1,20}$)`)
	thinkingBlock = regexp.MustCompile(`(?s)^.*?</think>`)
)

// Exchange is a rendered prompt with its expected reply, which may be empty.
type Exchange struct{ Prompt, Reply string }

// Sample returns a fixed random sample of the training examples. Plain text has none.
func Sample(d *data.Data) (sample []Exchange) {
	if d == nil || d.Tokenizer == nil {
		return nil
	}
	if d.Prompts != nil {
		for _, p := range d.Prompts.Step(0, min(len(d.Prompts.Train), maxSampleRows)) {
			sample = append(sample, Exchange{p.Prompt, p.Answer + p.ToolCalls})
		}
		return sample
	}
	tok, tokens := d.Tokenizer, 0
	for prompt, reply := range d.Train.Exchanges() {
		prompt = slices.DeleteFunc(prompt, func(id int32) bool { return int(id) >= tok.VocabSize() }) // images
		reply = slices.DeleteFunc(reply, func(id int32) bool { return tok.Special(id) && !score.IsTurnTag(string(tok.TokenBytes(id))) })
		sample = append(sample, Exchange{string(tok.Decode(nil, prompt)), string(tok.Decode(nil, reply))})
		if tokens += len(prompt) + len(reply); tokens > maxSampleTokens || len(sample) == maxSampleRows {
			break
		}
	}
	return sample
}

// Survey describes the examples. t is the template that rendered them, or nil. episodes says that training added tools to them.
func Survey(sample []Exchange, t *chat.Template, episodes bool) (s record.Serving) {
	var answers []string
	for _, x := range sample {
		if answer := strings.TrimSpace(thinkingBlock.ReplaceAllString(x.Reply, "")); answer != "" {
			answers = append(answers, answer)
		}
	}
	if len(sample) > 0 {
		s.Answers = answerKind(answers)
	}
	if t == nil {
		return s
	}
	s.System = sharedSystem(sample, t)
	instruction := toolInstruction(t)
	withTools := slices.DeleteFunc(slices.Clone(sample), func(x Exchange) bool { return instruction == "" || !strings.Contains(x.Prompt, instruction) })
	if len(withTools) > 0 {
		s.Tools = toolsIn(withTools[0].Prompt)
	}
	if len(withTools) > 0 || episodes {
		s.ToolFormat = ToolFormat(t)
	}
	if 2*len(withTools) > len(sample) || episodes { // the sample has only last replies, which follow the calls
		s.Answers = string(score.Calls)
	}
	return s
}

func answerKind(answers []string) string {
	exact := 0
	for _, answer := range answers {
		if !score.IsSentence(answer) || markedAnswer.MatchString(answer) {
			exact++
		}
	}
	if len(answers) == 0 {
		return string(score.Text)
	}
	kind := score.Classify(answers, nil)
	if kind == score.Text && 2*exact >= len(answers) {
		return ExactAnswers
	}
	return string(kind)
}

// IsGreedy reports whether the answers are right or wrong, so that sampling can only lose accuracy.
func IsGreedy(s record.Serving) bool { return s.Answers != "" && s.Answers != string(score.Text) }

// prompt renders a chat whose turns alternate from the user's. system and tools may be empty. It returns "" after an error.
func prompt(t *chat.Template, tools, system string, turns ...string) string {
	c := chat.Conversation{Tools: tools}
	if system != "" {
		c.Messages = []chat.Message{{Role: chat.System, Content: system}}
	}
	for i, turn := range turns {
		c.Messages = append(c.Messages, chat.Message{Role: []string{chat.User, chat.Assistant}[i%2], Content: turn})
	}
	text, _ := t.Prompt(c)
	return text
}

// sharedSystem returns the system prompt of nearly all examples, or "" if there is none or it is the template's default.
func sharedSystem(sample []Exchange, t *chat.Template) string {
	type frame struct{ withoutSystem, before, after string }
	frames := map[string]frame{} // by tools
	var systems []string
	for _, x := range sample {
		tools := toolsIn(x.Prompt)
		f, known := frames[tools]
		if !known {
			f.withoutSystem, _, _ = strings.Cut(prompt(t, tools, "", probeUser), probeUser)
			head, _, _ := strings.Cut(prompt(t, tools, probeSystem, probeUser), probeUser)
			f.before, f.after, _ = strings.Cut(head, probeSystem)
			frames[tools] = f
		}
		rest, starts := strings.CutPrefix(x.Prompt, f.before)
		if system, _, ends := strings.Cut(rest, f.after); starts && ends && !strings.HasPrefix(x.Prompt, f.withoutSystem) {
			systems = append(systems, system)
		}
	}
	system, n := score.MostFrequent(systems)
	if float64(n) < sharedSystemShare*float64(len(sample)) || len(system) > maxRecordedBytes {
		return ""
	}
	return strings.Clone(system)
}

// toolInstruction returns the longest fixed line that the template prints only with tools, or "".
func toolInstruction(t *chat.Template) (longest string) {
	without := prompt(t, "", probeSystem, probeUser)
	for line := range strings.Lines(prompt(t, probeTools, probeSystem, probeUser)) {
		if len(line) > len(longest) && !strings.Contains(without, line) && !strings.Contains(strings.ToLower(line), "probe") {
			longest = line
		}
	}
	return longest
}

// toolsIn returns the tools that a prompt has as lines of JSON, as a list, or "".
func toolsIn(prompt string) string {
	match := toolList.FindStringSubmatch(prompt)
	if match == nil || len(match[1]) > maxRecordedBytes {
		return ""
	}
	list := "[" + strings.ReplaceAll(match[1], "\n", ", ") + "]"
	if !json.Valid([]byte(list)) {
		return ""
	}
	return list
}

// ToolFormat returns the record.Serving.ToolFormat of a template.
func ToolFormat(t *chat.Template) string {
	switch {
	case t.PrintsJSONCalls():
		return jsonCalls
	case t.CheckTools() == nil:
		return xmlCalls
	case strings.Contains(t.Source(), "<|start_header_id|>"):
		return llamaCalls
	}
	return otherCalls
}
