package data

import (
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// Values of Settings with a meaning of their own.
const (
	// GoSource stands in Settings.Path for the .go files of Go's own standard
	// library.
	GoSource = "gosource"
	// Values of Settings.Format.
	FormatAuto  = "auto"
	FormatText  = "text"
	FormatJSONL = "jsonl"
	// TokenizerModel stands in Settings.Tokenizer for the tokenizer in the
	// model's directory.
	TokenizerModel = "model"
	// TokenizerTrain stands in Settings.Tokenizer for one that is trained on
	// the training split.
	TokenizerTrain = "train"
	// HoldoutByPrompt is the value of Settings.HoldoutBy that keeps equal prompts in one split.
	HoldoutByPrompt = "prompt"
	// The values of Settings.HoldoutHash that stored runs have. Each objective had its own key then, and with
	// HoldoutHashFull the wording of the prompts changed it.
	HoldoutHashFull  = "full"
	HoldoutHashInput = "input"
)

// The values of ChatRendering, Loss, LongRows and BadRows other than their defaults.
const (
	wholeChats     = "whole"
	lossOnAll      = "all"
	dropLongRows   = "drop"
	refuseLongRows = "error"
	skipBadRows    = "skip"
)

func isAuto(value string) bool { return value == "" || value == FormatAuto }

// Settings select the data and how it is packed. An empty enum field means its default.
type Settings struct {
	Path           []string           `yaml:"path" accepts:"string" input:"training" resume:"content" help:"Training files, directories or globs, local or s3://, or Hub datasets as hf://datasets/OWNER/NAME[@REVISION][?config=NAME&split=NAME]. Of a dataset with splits, train is read. gosource is the source of Go's standard library; builtin:stories is generated sample text; random is random token ids, for checking infrastructure."`
	Sources        []Source           `yaml:"sources" resume:"content" help:"Datasets to mix, in place of path. An entry may override format, sheet, rows, text_key, template, system, loss, long_rows, bad_rows, include, images.column, images.root and images.coordinates."`
	Validation     []string           `yaml:"validation" accepts:"string" input:"validation" resume:"content" help:"Validation files, directories, globs or Hub datasets; of a dataset with splits, validation or else test. If set, holdout is ignored."`
	Format         string             `yaml:"format" default:"auto" enum:"auto,text,jsonl,json,csv,tsv,parquet,arrow,xlsx" help:"File format; auto detects it per file. With text each file is one document, otherwise each row is. gzip and zstd are always detected."`
	Sheet          string             `yaml:"sheet" help:"Sheet of an Excel workbook; needed only if several have rows."`
	Rows           string             `yaml:"rows" default:"auto" enum:"auto,text,messages,sharegpt,prompt_completion,alpaca,preference,tokens" help:"Row layout; auto detects it from the columns of each file's first row, and means preference for train.objective: dpo."`
	TextKey        string             `yaml:"text_key" default:"text" help:"Column that holds the text of plain-text rows."`
	Template       rowdecode.Template `yaml:"template" help:"Jinja templates that build a document from any columns. They take precedence over rows."`
	ChatTemplate   string             `yaml:"chat_template" input:"template" resume:"content" help:"Chat template to train with and export: a Jinja file, or a model (directory or Hub name) whose template to use. Empty uses the model's own."`
	ChatRendering  string             `yaml:"chat_rendering" default:"per_reply" enum:"per_reply,whole" help:"per_reply trains each reply of a chat after the prompt that generation gives it. whole renders a chat once, which differs if the template prints earlier turns otherwise, as those of thinking models do."`
	System         string             `yaml:"system" help:"System prompt for chats that have none, also those of train.task. It makes prompt/completion rows chats."`
	Instruction    string             `yaml:"instruction" help:"Text that begins each prompt, or a chat's first user message, as a paragraph after any leading images, unless the row has it. To place the prompt elsewhere, write {{ prompt }} in it, and begin with {{ media }} to keep leading images first. Plain text, token ids and generated rows do not get it."`
	Loss           string             `yaml:"loss" default:"completion" enum:"completion,all" help:"Tokens of chats and prompt/completion pairs that the loss covers: assistant messages and completions with their end token, or all."`
	LongRows       string             `yaml:"long_rows" default:"truncate" enum:"truncate,drop,error" help:"What to do with a chat or prompt/completion pair longer than sequence_length: cut its end (and the start of a prompt that leaves no room for the answer), leave it out, or stop the run. It is error if the run derives the length, and truncate if you set it."`
	BadRows        string             `yaml:"bad_rows" default:"error" enum:"error,skip" help:"What to do with a malformed row: fail with its file and line, or skip and count it."`
	EmptyAnswers   string             `yaml:"empty_answers" default:"train" enum:"train,skip" help:"What to do with an empty answer: train it as an empty reply, or leave it out and count it. skip also leaves out null answers, which are otherwise bad rows."`
	Allow          []string           `yaml:"allow" accepts:"string" enum:"all,leaked_rows,bad_prompts,missing_answers,unfinished_replies,unused_data,template_mismatch,table_files,other_tokenizer,wrong_unit" help:"Checks of the data that only warn, instead of leaving rows out or stopping the run. leaked_rows, for example, trains on rows that repeat validation or task rows, or whose split column says test."`
	Include        []string           `yaml:"include" accepts:"string" resume:"content" help:"File name patterns to read inside directories; empty selects the usual extensions of the format."`
	MaxBytes       int64              `yaml:"max_bytes" default:"0" min:"0" help:"Read whole documents of path, in order, up to this many bytes of text; 0 reads all."`
	Limit          int                `yaml:"limit" default:"0" min:"0" help:"Read a random sample of this many rows of path, seeded by seed; 0 reads all."`
	MinKept        float64            `yaml:"min_kept" default:"0.95" help:"Stop if less than this share of the rows, or of the bytes in a directory's files with rows, is used, or if a class of answers is lost. Bad, long and unanswered rows count as lost; a test split and a limit do not. 0 disables the check."`
	Holdout        float64            `yaml:"holdout" default:"0.02" help:"Fraction of the documents held out for validation, below 1; 0 trains without validation."`
	HoldoutBy      string             `yaml:"holdout_by" default:"row" enum:"row,prompt" help:"What holdout keeps in one split: prompt all rows with the same prompt or, if it has images, with the same images, and row only identical rows. They differ only for prompts that repeat. Preference pairs and GRPO's rows are always split by prompt."`
	HoldoutHash    string             `yaml:"holdout_hash" default:"prompt" enum:"prompt,input,full" help:"Stored state, which you need not set: the rule by which the run drew its held-out rows. A resumed run keeps its own; input and full are those of releases up to v0.13."`
	Seed           int64              `yaml:"seed" default:"0" help:"Seed for the held-out split and for shuffling."`
	SequenceLength int                `yaml:"sequence_length" default:"512" min:"2" help:"Tokens per packed sequence."`

	// MaxSequenceLength is resolved by runner.Train. This package does not read it.
	MaxSequenceLength int `yaml:"max_sequence_length" default:"0" min:"0" help:"The longest sequence that train.examples_per_step may choose; beyond it, a step gets more sequences. With 0, it is the largest of 1,024, sequence_length and four times a shared prefix. With long_rows: error, and in GRPO, sequence_length also grows up to it to hold the longest row."`

	ToolText string `yaml:"tool_text" default:"convert" enum:"convert,keep" help:"What to do with <tool_call> and <tool_response> blocks in a message's text: convert them to the chat template's format, or keep the text as it is, as other trainers do."`

	StopTokens []string `yaml:"stop_tokens" default:"[]" help:"Further tokens that end a reply, such as an end token from train.new_tokens. The run and its export stop generating at them. No row gets one added."`

	AssistantPrefill string `yaml:"assistant_prefill" default:"error" enum:"error,continue,close" help:"What GRPO does with a prompt whose last message is the assistant's: refuse the row, continue that message, or close it and begin another reply, as verl does. eval and generate follow the run."`

	WholeRows     bool          `yaml:"whole_rows" default:"false" help:"Pack plain text like examples: a row or file that fits a sequence is never cut, and a longer one is split. Otherwise the text is joined and cut at every sequence boundary."`
	SharePrefixes bool          `yaml:"share_prefixes" default:"false" help:"Compute a prefix that chats or prompt/completion pairs have in common, such as a system prompt, once per sequence. Each example keeps its loss and gradient, but a step holds more examples and an epoch has fewer steps."`
	Replay        float64       `yaml:"replay" default:"0" help:"Share of the supervised examples that are the base model's own replies to general prompts, such as 0.1. It keeps a chat model from forgetting how to answer those; 0 disables it."`
	ReplayPrompts []string      `yaml:"replay_prompts" input:"replay" resume:"content" accepts:"string" help:"Prompts for replay, in place of the built-in English ones: text files with one per line, or datasets of prompts or chats, whose answers are not used."`
	Images        ImageSettings `yaml:"images" help:"Images in chats, for models that read them."`
	Videos        VideoSettings `yaml:"videos" help:"Videos in chats, for models that read images. Their paths obey images.root, link_target and strip_prefix."`
	Tokenizer     string        `yaml:"tokenizer" input:"tokenizer" resume:"content" default:"model" help:"model uses the model's tokenizer; train trains one on the training split; anything else is the path of a tokenizer.json."`
	VocabSize     int           `yaml:"vocab_size" default:"4096" min:"257" help:"Vocabulary size for tokenizer: train, including the end-of-text token."`
	CacheDir      string        `yaml:"cache_dir" resume:"free" help:"Directory for tokenized data and trained tokenizers; empty uses gofsdp in the user's cache directory."`

	// Recurrent is no key of a configuration; it comes from the model. A recurrent model keeps a state for
	// each shared prefix that encloses a token, so prefixes then nest only as deep as it has states.
	Recurrent bool `yaml:"-" json:"-"`
	// CompletionLength and Thinking are no keys either; see ForPrompts.
	CompletionLength int    `yaml:"-" json:"-"`
	Thinking         string `yaml:"-" json:"-"`
	// BuiltinRewards is set if no reward reads the other columns of a prompt's row, so that those with content are named.
	BuiltinRewards bool `yaml:"-" json:"-"`
	// CodeColumns are the names under which Python rewards read columns. A prompt may lack a passage among them.
	CodeColumns []string `yaml:"-" json:"-"`
	// TextAnswers is set if no built-in reward compares tool calls, so that those in a prompt's answer stay text.
	TextAnswers bool `yaml:"-" json:"-"`
	// Tools and Environment are no keys; see ForTools.
	Tools       bool `yaml:"-" json:"-"`
	Environment bool `yaml:"-" json:"-"`
	// PromptLength is train.grpo.max_prompt_length, or 0. If LongRows drops rows, it also drops longer prompts.
	PromptLength int `yaml:"-" json:"-"`
	// ReplayKeys is set for a resumed run. It limits replay to the prompts, by ReplayPrompt.Key, to which the checkpoint has replies.
	ReplayKeys []string `yaml:"-" json:"-"`
	// Seen, if not nil, applies to a QuestionReader and to PrepareHeldOut.
	Seen *SeenFilter `yaml:"-" json:"-"`
	// OwnFiles is no key. It is the Data.OwnFiles of a run that reads its data again, and so ignores newer files.
	OwnFiles map[string][]string `yaml:"-" json:"-"`
}

// ForPrompts returns a copy of s that reads the rows as prompts, into Data.Prompts. Each must leave
// completionLength tokens of a sequence free. thinking is the chat template's enable_thinking: "true",
// "false", or "auto" for the model's default.
func (s Settings) ForPrompts(completionLength int, thinking string) Settings {
	if s.CompletionLength, s.Thinking = max(completionLength, 1), thinking; isAuto(thinking) {
		s.Thinking = ""
	}
	return s
}

// ForTools returns a copy of s that reads prompts for episodes with tools: each is a chat, and its Question
// keeps the Conversation. With an environment, which may supply the prompt itself, rows need no column
// "prompt", and are split by row.
func (s Settings) ForTools(environment bool) Settings {
	s.Tools, s.Environment = true, environment
	return s
}

// prefill returns AssistantPrefill, or "" for its default.
func (s Settings) prefill() string {
	if s.AssistantPrefill == "error" {
		return ""
	}
	return s.AssistantPrefill
}

// checkPrefill rejects AssistantPrefill for rows that are tokenized for their loss.
func (s Settings) checkPrefill() error {
	if s.prefill() != "" && !s.promptsOnly() {
		return errors.New("data.assistant_prefill: applies only to prompts (train.objective: grpo); remove the key")
	}
	return nil
}

// hasStoredSplit reports whether the rows are split as in a run of an earlier release.
func (s Settings) hasStoredSplit() bool {
	return s.HoldoutHash == HoldoutHashFull || s.HoldoutHash == HoldoutHashInput
}

func (s Settings) namesMediaColumn() bool { return s.Images.Column != "" || s.Videos.Column != "" }

func (s Settings) promptsOnly() bool { return s.CompletionLength > 0 }

// limitsPrompts reports whether PromptLength, and not SequenceLength, decides which prompts are too long.
func (s Settings) limitsPrompts() bool {
	return s.PromptLength > 0 && s.PromptLength+s.CompletionLength <= s.SequenceLength
}

// CheckAnswers rejects a prompt template without one for the answer, unless s is from ForPrompts.
// Check accepts it, since generation needs no answers.
func (s Settings) CheckAnswers() error {
	if t := s.Template; t.Prompt != "" && t.Completion+t.Chosen+t.Rejected+t.Text == "" && !s.promptsOnly() {
		return errors.New("data.template.prompt: needs data.template.completion too, or chosen and rejected")
	}
	if t, errs := s.rowOptions().CompileTemplates(); s.Template.Each != "" && t.Each == nil && errs == nil {
		return fmt.Errorf("data.template.each: no template reads the column of %.80q; check the path", s.Template.Each)
	}
	for i := range s.Sources {
		if err := s.OfSource(i).CheckAnswers(); err != nil {
			return sourceKey(i).reword(err)
		}
	}
	return nil
}

// checkPrompts reports the settings that do not apply to prompts.
func (s Settings) checkPrompts(bad func(key, format string, args ...any)) {
	for _, setting := range []struct {
		key string
		set bool
	}{
		{"path", s.Random()},
		{"format", s.Format == FormatText},
		{"rows", s.Rows == "text"},
		{"template.text", s.Template.Text != ""},
		{"chat_rendering", s.ChatRendering == wholeChats},
		{"loss", s.Loss == lossOnAll},
		{"whole_rows", s.WholeRows},
		{"tokenizer", s.Tokenizer == TokenizerTrain},
	} {
		if setting.set {
			bad(setting.key, "this value does not apply to prompts (train.objective: grpo); change or remove it")
		}
	}
	if s.prefill() != "" && s.Tools {
		bad("assistant_prefill", "an episode cannot begin with an assistant message; remove the key, and that message from the rows")
	}
}

// ForRecurrentModel returns a copy of s with Recurrent set.
func (s Settings) ForRecurrentModel(recurrent bool) Settings {
	s.Recurrent = recurrent
	return s
}

// hasPairs reports whether the rows are read as preference pairs.
func (s Settings) hasPairs() bool {
	return s.Rows == rowdecode.PreferenceRows || s.Template.Chosen != ""
}

// Check returns all errors that can be found without reading a file. Each
// begins with its config key.
func (s Settings) Check() []error {
	var errs []error
	bad := func(key, format string, args ...any) {
		errs = append(errs, fmt.Errorf("data."+key+": "+format, args...))
	}
	if len(s.Path) > 0 && len(s.Sources) > 0 {
		bad("sources", "cannot be combined with data.path; make that path a source too")
	} else if len(s.Path)+len(s.Sources) == 0 {
		bad("path", "no text is named; give directories, globs or files, or %s", GoSource)
	}
	checkPaths := func(key string, paths []string) {
		for i, p := range paths {
			if p == "" {
				bad(key, "entry %d is empty", i+1)
			} else if dataset.IsURI(p) {
				if _, err := dataset.ParseURI(p); err != nil {
					bad(key, "%w", err)
				}
			} else if hasMeta(p) && !validPattern(p) {
				bad(key, "%q is not a valid pattern", p)
			}
		}
	}
	checkPaths("path", s.Path)
	checkPaths("validation", s.Validation)
	checkPaths("replay_prompts", s.ReplayPrompts)
	s.checkReplay(bad)
	if err := rowdecode.ParseInstruction(s.Instruction).Check(); err != nil {
		bad("instruction", "%w", err)
	}
	for field, value := range reflect.ValueOf(s).Fields() {
		enum := field.Tag.Get("enum")
		if enum == "" || value.IsZero() {
			continue
		}
		given, isList := value.Interface().([]string)
		if !isList {
			given = []string{value.String()}
		}
		for _, name := range given {
			if !slices.Contains(strings.Split(enum, ","), name) {
				bad(field.Tag.Get("yaml"), "%q is not one of %s", name, enum)
			}
		}
	}
	_, templateErrs := s.rowOptions().CompileTemplates()
	errs = append(errs, templateErrs...)
	if s.hasPairs() {
		if s.Template.IsSet() && s.Template.Chosen == "" && len(templateErrs) == 0 {
			bad("template", "builds no preference pairs (train.objective: dpo); set data.template.chosen and data.template.rejected in place of text or completion")
		}
		if s.Loss == lossOnAll {
			bad("loss", "all does not apply to preference pairs (train.objective: dpo); remove the key")
		}
		if s.Random() {
			bad("path", "random tokens are not preference pairs; name a dataset, or set train.objective to sft")
		}
	}
	if s.promptsOnly() {
		s.checkPrompts(bad)
	}
	if s.Format == FormatJSONL && s.TextKey == "" {
		bad("text_key", "is empty; name the column that holds the text")
	}
	if !isAuto(s.Format) && s.Format != FormatText && slices.Contains(s.Path, GoSource) {
		bad("path", "%s is text, not %s", GoSource, s.Format)
	}
	for _, p := range s.Include {
		switch {
		case !validPattern(p):
			bad("include", "%q is not a valid pattern", p)
		case strings.ContainsAny(p, `/\`):
			bad("include", "%q: patterns match the file's name alone; leave out the directory", p)
		}
	}
	if unit := s.Images.Coordinates; !slices.Contains([]string{"", boxes.Pixels, boxes.Thousandths, boxes.Percent, boxes.Fractions}, unit) {
		bad("images.coordinates", "%q is not a unit; use pixels, thousandths, percent or fractions", unit)
	}
	if s.Images.MaxTokens < 0 {
		bad("images.max_tokens", "%d is negative", s.Images.MaxTokens)
	}
	if least, most := s.Images.MinTokens, s.Images.MaxTokens; least < 0 {
		bad("images.min_tokens", "%d is negative", least)
	} else if most > 0 && least > most {
		bad("images.min_tokens", "%d exceeds data.images.max_tokens (%d); lower it, or raise that", least, most)
	}
	s.Videos.check(bad)
	if s.MaxBytes < 0 {
		bad("max_bytes", "%d is negative; 0 means all", s.MaxBytes)
	}
	if s.Limit < 0 {
		bad("limit", "%d is negative; 0 means all", s.Limit)
	} else if s.Limit > 0 && len(s.Sources) > 0 {
		bad("limit", "applies only to data.path; give each of data.sources its own limit")
	}
	if !(s.MinKept >= 0 && s.MinKept <= 1) {
		bad("min_kept", "%v is not a share from 0 to 1", s.MinKept)
	}
	if !(s.Holdout >= 0 && s.Holdout < 1) {
		bad("holdout", "%v must be at least 0 and less than 1", s.Holdout)
	}
	if s.SequenceLength < 2 {
		bad("sequence_length", "%d is less than 2 tokens", s.SequenceLength)
	}
	if s.Tokenizer == "" {
		bad("tokenizer", "is empty; give the path of a tokenizer.json, %s or %s", TokenizerModel, TokenizerTrain)
	}
	if s.Tokenizer == TokenizerTrain && s.VocabSize < 257 {
		bad("vocab_size", "%d is less than 257: the 256 bytes and end-of-text", s.VocabSize)
	}
	if errs == nil {
		return s.checkSources()
	}
	return errs
}

func validPattern(p string) bool {
	_, err := path.Match(p, "")
	return p != "" && err == nil
}

func hasMeta(p string) bool { return strings.ContainsAny(p, `*?[`) }
