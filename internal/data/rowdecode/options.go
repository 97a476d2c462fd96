// Package rowdecode turns a row into a document: plain text, a prompt with its completion, a chat or a
// preference pair. It detects layouts and renders row templates, and opens no files.
package rowdecode

// Options are the settings that decide how a row is read. Those without a comment are the keys of data with that name.
type Options struct {
	Rows, TextKey, System string
	Template              TemplateSources
	ImageColumn           string // data.images.column
	VideoColumn           string // data.videos.column
	LossOnAll             bool   // data.loss is all
	WholeChats            bool   // a chat is rendered once, and not per reply
	SkipEmptyAnswers      bool   // data.empty_answers is skip
	KeepToolText          bool   // data.tool_text is keep
	Prefill               string // data.assistant_prefill, or "" for error

	AllowFixedPrompt   bool // the prompt's template need not read a column
	Evaluation         bool // no row is trained on
	PromptsOnly        bool // the rows are GRPO's prompts
	TextAnswers        bool // no built-in scorer reads their answers
	Tools, Environment bool // the prompts start episodes with tools, or with an environment
}

// ContinuePrefill is the value of Options.Prefill with which the reply continues the prompt's last message.
const ContinuePrefill = "continue"

// TemplateSources has the keys of data.template.
type TemplateSources struct {
	Text, Prompt, Completion string
	Chat                     bool
	Chosen, Rejected, Each   string
}

func (t TemplateSources) isSet() bool { return t != TemplateSources{Chat: t.Chat} }

func (s Options) detectsLayout() bool { return s.Rows == "" || s.Rows == "auto" }
