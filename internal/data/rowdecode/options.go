// Package rowdecode turns a row into a document: plain text, a prompt with its completion, a chat or a
// preference pair. It detects layouts and renders row templates, and opens no files.
package rowdecode

// Options are the settings that decide how a row is read. Those without a comment are the keys of data with that name.
type Options struct {
	Rows, TextKey, System string
	Instruction           string
	Template              Template
	StopTokens            []string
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

// Template builds documents from columns. Set Text, or else Completion, or Chosen and
// Rejected, with an optional Prompt. For GRPO's prompts, Prompt alone is enough.
type Template struct {
	Text       string `yaml:"text" help:"Template of a plain-text document, such as '{{ title }}: {{ body }}'."`
	Prompt     string `yaml:"prompt" help:"Template of the prompt, such as '{{ question }}'."`
	Completion string `yaml:"completion" help:"Template of the completion, such as '{{ answer }}'. Without prompt, a row keeps the prompt of its layout."`
	Chat       bool   `yaml:"chat" default:"false" help:"Render prompt and completion as a user and an assistant message with the model's chat template."`
	Chosen     string `yaml:"chosen" help:"Template of a preference pair's better answer. It and prompt may print text or a list of messages."`
	Rejected   string `yaml:"rejected" help:"Template of the pair's worse answer."`
	Each       string `yaml:"each" help:"Dotted path of a list that gives an example per item, with * for each item of an outer list, as in paragraphs.*.qas. The templates see the item in place of each list."`
}

// IsSet reports whether there is any template.
func (t Template) IsSet() bool { return t != Template{Chat: t.Chat} }

func (s Options) detectsLayout() bool { return s.Rows == "" || s.Rows == "auto" }
