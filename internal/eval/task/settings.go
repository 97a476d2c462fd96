package task

import (
	"fmt"
	"regexp"

	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// AutoMarker is the default of train.task.answer_marker.
const AutoMarker = "auto"

// Settings configure the measurement of accuracy on prompts with known answers.
type Settings struct {
	Path        []string `yaml:"path" accepts:"string" input:"task" default:"[]" help:"Files of prompts and answers; empty disables task evaluation, unless held_out is set. Rows with a choices column are scored by likelihood, others by exact match."`
	Prompt      string   `yaml:"prompt" default:"" help:"Jinja template of the prompt, also of held-out rows; empty uses data.template.prompt."`
	Answer      string   `yaml:"answer" default:"" help:"Jinja template of the answer, also of held-out rows; empty uses data.template.completion."`
	Limit       int      `yaml:"limit" default:"0" min:"0" help:"Evaluate a fixed random sample of this many rows; 0 evaluates all."`
	Batch       int      `yaml:"batch" default:"16" min:"1" max:"1024" help:"Most answers that each rank generates at once. Each needs a KV cache for the longest row, and a run lowers the number if memory is short."`
	Before      bool     `yaml:"before" default:"true" help:"Also evaluate before training, and report the paired difference."`
	MinAccuracy float64  `yaml:"min_accuracy" default:"0" min:"0" max:"1" help:"Fail the run, after the export, if the final accuracy is below this fraction."`

	AnswerPattern string `yaml:"answer_pattern" default:"" help:"Regular expression that replaces answer_marker: the answer is its last match, or that match's group."`
	MaxNewTokens  int    `yaml:"max_new_tokens" default:"0" min:"0" max:"1048576" help:"Maximum tokens of a reply, including its reasoning; 0 allows at least 256 for reasoning. Prompt and reply must also fit in data.sequence_length."`
	Think         bool   `yaml:"think" default:"false" help:"Let the model reason even if it was trained without reasoning, for which templates such as Qwen3's add an empty think block."`

	HeldOut bool `yaml:"held_out" default:"false" help:"If path is empty, evaluate the held-out rows: up to 1000, as many as fit the time limit of train.sample, and at least 20 if the answers are short. With limit or min_accuracy, time does not reduce them."`
	// ForServer is no key. It makes LoadHeldOut keep the messages of each row.
	ForServer bool `yaml:"-" json:"-"`

	AnswerMarker string `yaml:"answer_marker" default:"auto" enum:"auto,none,boxed,tags,hashes,line,phrase,last_number" help:"Where a reply gives its answer, which is then compared by value: in a LaTeX box, in answer tags, after ####, after Answer:, after 'the answer is', or as its last number. none compares all text after a think block; so does auto, unless the expected texts are worked solutions with ####, a box, answer tags or that phrase."`
	Aliases      bool   `yaml:"aliases" default:"false" help:"An expected answer that is a list, or a list of lists, accepts each of its items."`
}

// Check returns the errors that can be found without reading a file. Each begins with its key.
func (s Settings) Check() []error {
	if _, err := s.pattern(); err != nil {
		return []error{err}
	}
	return nil
}

// pattern returns nil if there is none.
func (s Settings) pattern() (*regexp.Regexp, error) {
	if s.AnswerPattern == "" {
		return nil, nil
	}
	pattern, err := regexp.Compile(s.AnswerPattern)
	if err != nil {
		return nil, fmt.Errorf(`train.task.answer_pattern: %w; use RE2 syntax, which has no lookaround, with a group around the answer, as in '####\s*(.+)'`, err)
	}
	return pattern, nil
}

// Enabled reports whether there is a task.
func (s Settings) Enabled() bool { return len(s.Path) > 0 || s.HeldOut }

// UsesHeldOut reports whether the task is the held-out rows of a run.
func (s Settings) UsesHeldOut() bool { return s.HeldOut && len(s.Path) == 0 }

// Automatic reports whether the run chooses the task's rows by the time that they take.
func (s Settings) Automatic() bool { return s.UsesHeldOut() && s.Limit == 0 && s.MinAccuracy == 0 }

// Options returns how the task and the answer reward score replies.
func (s Settings) Options(stops []int32) (o Options, err error) {
	o = Options{Stops: stops, Aliases: s.Aliases}
	if s.AnswerMarker != AutoMarker {
		o.Marker = score.Marker(s.AnswerMarker)
	}
	o.Pattern, err = s.pattern()
	return o, err
}
