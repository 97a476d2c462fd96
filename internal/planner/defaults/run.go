package defaults

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

// Run is a configuration whose omitted keys are to be chosen.
type Run struct {
	Config  config.Config
	Local   config.Config   // Config with the model and all paths on this machine
	Fixed   map[string]bool // the keys that have a value
	Omitted []string        // from config.Config.Omitted
}

// Choice is the result for a Run. An omitted key for which no rule applies keeps its default, and has no entry.
type Choice struct {
	Values  map[string]string // by key, in the syntax of --set
	Reasons map[string]string
	Notes   []string
}

// Choose reads the data into the cache that the run uses, and returns the values that init would write for the
// omitted keys. It runs none of the user's code. It returns stepsize.ErrNoTokenizer for a model that is only an architecture.
func Choose(ctx context.Context, r Run) (Choice, error) {
	var cfg config.Config
	b := config.Bind(&cfg)
	cfg = r.Config
	cfg.Data, cfg.Train.Task.Path = r.Local.Data, r.Local.Train.Task.Path
	c := New(&cfg, b, r.Fixed, map[string]string{})
	c.omitted = append([]string{}, r.Omitted...) // nil would mean init
	defer c.Close()
	var err error
	if c.Model, err = OpenModel(r.Config.Model, r.Local.Model, cfg.Train); err != nil {
		return Choice{}, err
	}
	if c.Model.Tokenizer == nil && cfg.Data.Tokenizer == data.TokenizerModel {
		return Choice{}, stepsize.ErrNoTokenizer
	}
	if err := c.NewReader(func(string, ...any) {}); err != nil { // the run's own reading logs
		return Choice{}, err
	}
	c.Reader.Settings = imagefeed.Enable(c.Reader.Settings, c.Model.Source)
	if err := c.Choose(ctx, Hooks{Open: c.openRunData, SizePrompts: c.assumeLengths}); err != nil {
		return Choice{}, err
	}
	choice := Choice{Values: map[string]string{}, Reasons: c.reasons, Notes: c.Notes}
	values := cfg.Flatten()
	for key := range c.reasons {
		choice.Values[key] = values[key]
	}
	return choice, b.Check()
}

func (c *Chooser) openRunData(ctx context.Context) (*data.Data, error) {
	if c.cfg.Train.Generates() {
		return c.Reader.Open(ctx, nil)
	}
	return c.Reader.OpenAnyRows(ctx)
}

// assumeLengths is Hooks.SizePrompts without a call of the user's code.
func (c *Chooser) assumeLengths(_ context.Context, d *data.Data) error {
	switch {
	case c.cfg.Train.GRPO.Episode != "":
		c.ChooseCallLengths(d, AssumeFirstRequests(d))
	case c.hasTools():
		c.ChooseLengths(d, AssumedAddedTokens)
	default:
		c.ChooseLengths(d, 0)
	}
	return nil
}

// Describe lists values on one line, such as "holdout=0.1 dpo.beta=0.1".
func Describe(values map[string]string) string {
	var words []string
	for _, key := range slices.Sorted(maps.Keys(values)) {
		value := values[key]
		if value == "" || strings.ContainsFunc(value, unicode.IsSpace) {
			value = strconv.Quote(value)
		}
		_, name, _ := strings.Cut(key, ".")
		words = append(words, name+"="+value)
	}
	return strings.Join(words, " ")
}
