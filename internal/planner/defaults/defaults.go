// Package defaults chooses the values that depend on a run's model and data: lengths, the held-out split, steps and
// learning rates. init writes them with their reasons, and a run gives the same values to the keys that its
// configuration omits. README.md has the rules.
package defaults

import (
	"fmt"
	"os"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

// Keys that several rules name.
const (
	chatKey          = "data.template.chat"
	emptyAnswersKey  = "data.empty_answers"
	longRowsKey      = "data.long_rows"
	sharePrefixesKey = "data.share_prefixes"
)

// Reasons that apply to any kind of data.
const (
	// SetReason is the reason of a key that init got from --set.
	SetReason = "from --set"
	// SamplesReason is the reason of train.sample.held_out.
	SamplesReason = "prompts that the report shows answered before and after training"

	warmupReason   = "steps; avoids large first updates"
	evalReason     = "steps; a rising held-out loss means overfitting"
	boundReason    = "keeps the steps at the given size"
	bestReason     = "exports an earlier step if the last has a clearly higher held-out loss"
	patienceReason = "stops after this many evaluations without a lower held-out loss"
)

var expertsReason = fmt.Sprintf("experts are fastest from %d tokens per GPU, as far as the data leaves %d steps", expertTokensPerGPU, packedSteps)

const (
	dpo = "dpo"
	// MaxSamples is init's value of train.sample.held_out if the data has that many prompts.
	MaxSamples = 4
	// classifiedRows is the number of rows that decide what kind of prompts or answers a dataset has.
	classifiedRows = 1000
)

// A Chooser sets the keys of a configuration that the user has not fixed. See Chooser.Choose.
type Chooser struct {
	Model  *Model
	Reader *Reader // set by NewReader

	Data    *data.Data      // with the chosen length and split
	Volume  autoplan.Volume // Choose updates its steps and sequences
	Chats   bool            // the rows are rendered with a chat template
	Steps   int             // the most on any of the previewed numbers of ranks
	Summary string          // of the data and the steps
	Derived []string        // what train.examples_per_step derives on each previewed number of ranks
	Notes   []string        // what the user must judge

	cfg     *config.Config
	binding *config.Binding // of cfg
	fixed   map[string]bool
	reasons map[string]string
	omitted []string // the keys that a run chooses; nil in init, which writes others too

	formatted   bool // the prompts have a format of their own; see chooseChat
	survey      survey
	examples    *stepsize.Examples // of Data, if it has supervised examples
	derivedRate float64            // the lowest train.lr among Derived
}

// New returns a chooser for cfg, which b binds. It keeps the keys in fixed, and enters the others that it sets in
// reasons. The caller may change all four between calls, sets Model, and closes the result.
func New(cfg *config.Config, b *config.Binding, fixed map[string]bool, reasons map[string]string) *Chooser {
	return &Chooser{cfg: cfg, binding: b, fixed: fixed, reasons: reasons}
}

// Close releases the data.
func (c *Chooser) Close() {
	if c.Data != nil {
		_ = c.Data.Close() // only read
	}
	if c.Reader != nil {
		_ = os.RemoveAll(c.Reader.Scratch) // a leftover in the temporary directory is harmless
	}
}

// NewReader sets c.Reader for the configuration's data. log gets progress and the data's warnings.
func (c *Chooser) NewReader(log func(string, ...any)) (err error) {
	r := &Reader{Model: c.Model, Settings: c.cfg.Data, Log: log, logged: map[string]bool{}, choosesVocab: c.chooses("data.vocab_size")}
	c.Reader = r
	if probe := c.cfg.Train; probe.Generates() {
		probe.GRPO.MaxCompletionLength = 1 // the lengths are chosen from this reading
		r.Settings, err = probe.DataSettings(r.Settings)
		return exit.User(err)
	}
	r.choosesHoldout = c.chooses("data.holdout")
	r.Settings.Replay = 0 // see addReplay
	if r.choosesVocab && r.Settings.Tokenizer == data.TokenizerTrain {
		r.Settings.VocabSize = max(min(r.Settings.VocabSize, c.Model.Config.Vocab), minVocab)
	}
	if c.fixed["train.objective"] || c.omitted != nil {
		r.Objective = c.cfg.Train.Objective
	}
	return nil
}

func (c *Chooser) chooses(key string) bool {
	return !c.fixed[key] && (c.omitted == nil || slices.Contains(c.omitted, key))
}

// set assigns a value that needs no quoting, unless the key is fixed.
func (c *Chooser) set(key string, value any, reason string, args ...any) {
	if c.chooses(key) {
		c.binding.SetBy("the derived value", fmt.Sprint(key, "=", value))
		c.reasons[key] = fmt.Sprintf(reason, args...)
	}
}

// explain gives the reason for a key that keeps its value. Only init writes such keys.
func (c *Chooser) explain(key, reason string) {
	if c.omitted == nil {
		c.reasons[key] = reason
	}
}

// HasAdapters reports whether the run trains LoRA adapters.
func (c *Chooser) HasAdapters() bool { return c.Model.IsAdapter || c.cfg.Train.LoRA.Rank > 0 }

func (c *Chooser) isFineTune() bool { return c.Model.Pretrained && c.cfg.Train.Weights != "fresh" }
