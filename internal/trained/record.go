package trained

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/eval/task"
)

// The keys of rowFields whose values the record holds.
const (
	CoordinatesKey = "data.images.coordinates"
	prefillKey     = "data.assistant_prefill"
)

// Record describes a trained model, and the rows of its latest run. With data.sources, Chat and Plain may both be true.
type Record struct {
	// DataDigest is the start of the run's data fingerprint. It tells the run's exports from other models in its directory.
	DataDigest string `json:"data_digest,omitempty"`

	Chat  bool `json:"chat"`            // prompts with answers became chats
	Plain bool `json:"plain,omitempty"` // some were trained without the chat template
	// Formatted says that those had control tokens of their own, and so decide nothing about other prompts.
	Formatted bool `json:"formatted,omitempty"`
	// AlpacaHeadings says that they were Alpaca rows, between the headings that stand in for a chat template.
	AlpacaHeadings bool `json:"alpaca_headings,omitempty"`
	// Settings are the keys of rowFields that were set, sorted. Only the run's config has their values.
	Settings []string `json:"settings,omitempty"`
	// CompletionLength is train.grpo.max_completion_length if the rows were prompts, or else 0.
	CompletionLength int  `json:"max_completion_length,omitempty"`
	Tools            bool `json:"tools,omitempty"` // the completions were episodes with tools or an environment
	// WholeRows is data.whole_rows. With it, SequenceLength is the run's, up to which rows were not cut.
	WholeRows      bool `json:"whole_rows,omitempty"`
	SequenceLength int  `json:"sequence_length,omitempty"`
	// Coordinates is data.images.coordinates, unless the sources have different units.
	Coordinates string `json:"coordinates,omitempty"`
	Prefill     string `json:"assistant_prefill,omitempty"` // data.assistant_prefill, unless it is the default
	// SeparateReasoning is train.grpo.separate_reasoning. RewardArguments says that train.grpo.reward_arguments was set.
	SeparateReasoning bool `json:"separate_reasoning,omitempty"`
	RewardArguments   bool `json:"reward_arguments,omitempty"`
	Scoring

	// HasSystem and HasInstruction say that the prompts had those.
	HasSystem      bool `json:"system,omitempty"`
	HasInstruction bool `json:"instruction,omitempty"`
	// InstructionInRows says that the instruction was in the rows' own text, and in no setting.
	InstructionInRows bool `json:"instruction_in_rows,omitempty"`
	// InstructsOnce says that later messages lacked the instruction, in the latest stage that had chats of several turns.
	InstructsOnce bool `json:"instruction_once,omitempty"`
	// Variables are the chat_template_kwargs that the chats shared, as a JSON object; see PublicVariables.
	Variables string `json:"variables,omitempty"`
	// Prompts has their text. Only gofsdp checkpoint export --with-prompts sets it.
	Prompts *Prompts `json:"prompts,omitempty"`
	// Context is the longest data.sequence_length of any stage, if that exceeds DefaultContext.
	Context int `json:"context,omitempty"`
	// HiddenTokens is set if the model writes tokens that servers drop from replies. StopTokens end its replies.
	// Both cover all stages of its training.
	HiddenTokens bool     `json:"hidden_tokens,omitempty"`
	StopTokens   []string `json:"stop_tokens,omitempty"`
	Replies

	Media `json:"-"`
	// Thinking is the mode of most rows, or "".
	Thinking chat.Thinking `json:"-"`
}

const (
	// DefaultContext is the smallest default context of a server. Ollama truncates prompts beyond it.
	DefaultContext = 4096
	// DefaultReplyTokens is the limit in the example requests of a model with short replies.
	DefaultReplyTokens = 256
)

// ReplyLimit returns the number of new tokens that an example request allows.
func (r Record) ReplyLimit() int { return cmp.Or(r.CompletionLength, r.MaxTokens, DefaultReplyTokens) }

// keepsPromptsPlain reports whether ordinary prompts were trained without the chat template.
func (r Record) keepsPromptsPlain() bool { return r.Plain && !r.Formatted }

// Prompts is the fixed text of a model's prompts.
type Prompts struct {
	System      string `json:"system,omitempty"`
	Instruction string `json:"instruction,omitempty"` // a value of data.instruction
	Variables   string `json:"variables,omitempty"`   // Record.Variables with their text
}

// HiddenText stands for text in Record.Variables.
const HiddenText = "TEXT"

var (
	variableName = lazyregexp.New(`^[A-Za-z_]\w{0,63}$`)
	effortLevel  = lazyregexp.New(`^"(none|minimal|low|medium|high)"$`)
)

// PublicVariables returns a JSON object of chat_template_kwargs with HiddenText for each value that may be prompt text.
// It keeps numbers, truth values and the level of reasoning_effort.
func PublicVariables(object string) string {
	var all map[string]json.RawMessage
	_ = json.Unmarshal([]byte(object), &all) // an empty or malformed object has none
	public := map[string]any{}
	for name, value := range all {
		switch {
		case !variableName.MatchString(name):
		case !strings.ContainsAny(string(value), `"[{`), name == "reasoning_effort" && effortLevel.MatchString(string(value)):
			public[name] = value
		default:
			public[name] = HiddenText
		}
	}
	if len(public) == 0 {
		return ""
	}
	text, _ := json.Marshal(public) // the values were JSON
	return string(text)
}

// Replies is what a server must know of the model's replies. Each field is from the latest stage whose rows show it.
type Replies struct {
	Answers    string `json:"answers,omitempty"`     // record.Serving.Answers; empty for free text
	ThinkTags  string `json:"think_tags,omitempty"`  // record.Serving.ThinkTags
	CallsTools bool   `json:"calls_tools,omitempty"` // in any stage
	// ToolObstacle is the record.Serving.ToolObstacle of the last stage that had one.
	ToolObstacle string `json:"tool_obstacle,omitempty"`
	// MaxTokens leaves room for the replies of any stage. It is 0 if DefaultReplyTokens does.
	MaxTokens int `json:"max_reply_tokens,omitempty"`
	// ReplyMarker is the score.Marker with which nearly all supervised replies marked their answer. A GRPO stage looks for it.
	ReplyMarker string `json:"reply_marker,omitempty"`
}

// Scoring is how the run found and compared answers, so that eval scores a copy of the model in the same way.
type Scoring struct {
	Marker  string `json:"answer_marker,omitempty"` // empty for task.AutoMarker
	Pattern string `json:"answer_pattern,omitempty"`
	Aliases bool   `json:"aliases,omitempty"`
	Literal bool   `json:"literal_pattern,omitempty"` // Pattern is used as written; false up to v0.12
}

// Migrated returns s with the marker that its pattern stood for in an earlier release, if any.
func (s Scoring) Migrated() Scoring {
	if marker := markerOfPattern(s.Pattern); marker != "" && !s.Literal {
		s.Marker, s.Pattern = marker, ""
	}
	return s
}

// markerOfPattern returns the marker with which releases up to v0.12 replaced a regular expression, or "".
func markerOfPattern(pattern string) string {
	rest, ok := strings.CutPrefix(strings.ToLower(pattern), "(?im)answer is")
	if ok && strings.HasSuffix(pattern, rest) && (rest == `:?\s*(.+)` || rest == `:?\s*(.+?)\.?$`) {
		return "phrase"
	}
	return map[string]string{
		`\\boxed\{(.+)\}`: "boxed", `(?s)<answer>(.*?)</answer>`: "tags", `####\s*(.+)`: "hashes", `-?\d+(?:[.,]\d+)*`: "last_number",
	}[pattern]
}

// scoringOf returns the record of the keys of train.task.
func scoringOf(t task.Settings) Scoring {
	if t.AnswerMarker == task.AutoMarker {
		t.AnswerMarker = ""
	}
	return Scoring{Marker: t.AnswerMarker, Pattern: t.AnswerPattern, Aliases: t.Aliases}
}

// rowField is a setting that changes the tokens of a row, or which of them the loss covers.
type rowField struct {
	Key      string
	Value    *string
	Default  string
	Layout   bool // it selects the columns
	LossOnly bool // it does not affect prompts

	PromptOnly bool // it does not apply to the loss
}

// IsSet reports whether the value is not the default.
func (f rowField) IsSet() bool { return *f.Value != "" && *f.Value != f.Default }

// rowFields returns a rowField for each row-formatting setting of s, always in the same order.
func rowFields(s *data.Settings) []rowField {
	return []rowField{
		{Key: "data.rows", Value: &s.Rows, Default: "auto", Layout: true},
		{Key: "data.text_key", Value: &s.TextKey, Default: "text", Layout: true, LossOnly: true},
		{Key: "data.template.text", Value: &s.Template.Text, Layout: true, LossOnly: true},
		{Key: "data.template.prompt", Value: &s.Template.Prompt, Layout: true},
		{Key: "data.template.completion", Value: &s.Template.Completion, Layout: true},
		{Key: "data.template.chosen", Value: &s.Template.Chosen, Layout: true},
		{Key: "data.template.rejected", Value: &s.Template.Rejected, Layout: true},
		{Key: "data.template.each", Value: &s.Template.Each, Layout: true},
		{Key: "data.images.column", Value: &s.Images.Column},
		{Key: "data.videos.column", Value: &s.Videos.Column},
		{Key: CoordinatesKey, Value: &s.Images.Coordinates},
		{Key: "data.system", Value: &s.System},
		{Key: "data.instruction", Value: &s.Instruction},
		{Key: prefillKey, Value: &s.AssistantPrefill, Default: "error", PromptOnly: true},
		{Key: "data.loss", Value: &s.Loss, Default: "completion", LossOnly: true},
		{Key: "data.chat_rendering", Value: &s.ChatRendering, Default: "per_reply", LossOnly: true},
		{Key: "data.tool_text", Value: &s.ToolText, Default: "convert"},
		{Key: "data.long_rows", Value: &s.LongRows, Default: "truncate", LossOnly: true},
	}
}

// recordOf returns the record of a run's settings, without Plain, which depends on the rows.
func recordOf(s data.Settings) (r Record) {
	r.CompletionLength = s.CompletionLength
	r.Tools = s.Tools
	r.HasInstruction = !sharedInstruction(s).IsZero()
	if s.WholeRows {
		r.WholeRows, r.SequenceLength = true, s.SequenceLength
	}
	for i, own := range s.Datasets() {
		if own.Rows == "preference" { // evaluation detects pairs
			own.Rows = ""
		}
		if i == 0 {
			r.Coordinates = own.Images.Coordinates
		} else if r.Coordinates != own.Images.Coordinates {
			r.Coordinates = ""
		}
		r.Chat = r.Chat || own.Template.Chat || own.System != ""
		for _, f := range rowFields(&own) {
			if f.IsSet() && !slices.Contains(r.Settings, f.Key) {
				r.Settings = append(r.Settings, f.Key)
			}
		}
	}
	if slices.Contains(r.Settings, prefillKey) {
		r.Prefill = s.AssistantPrefill
	}
	slices.Sort(r.Settings)
	return r
}
