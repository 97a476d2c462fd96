// Package initconfig implements gofsdp init --model --data: it measures a dataset with a
// model's tokenizer and writes a short configuration that fine-tunes the model on it.
// It never downloads weights and probes no hardware, so the result runs anywhere.
package initconfig

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/planner/trained"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Config is a configuration with the reasons for its values.
type Config struct {
	options Options
	cfg     config.Config
	binding *config.Binding
	reasons map[string]string // by key; these keys are written even if they have their defaults
	fixed   map[string]bool   // the keys of --set and of a recipe

	*defaults.Chooser // shares the four fields above

	imported *imported // nil without a recipe

	earlier         trained.Model // how the model was trained
	addsInstruction bool          // mapColumns adds its instruction to the prompts

	todo        []string // what the user must fill in before training
	undecided   error    // the todo about the columns, if there is one
	isGenerated bool     // a dataset is the output of generate --input, whose prompts are already rendered
	rewards     []reward.Spec
	codeFailure error // of the tools or the environment on this machine
}

const dpo = "dpo"

// Options are the flags of gofsdp init.
type Options struct {
	File         string // that the configuration is written to
	Model        string
	Data         []string // command-line arguments
	Format       string
	ChatTemplate string
	LoRA         bool
	TrainVision  bool
	Replay       bool
	Rewards      []string // any selects GRPO
	Tools        []string // likewise
	Environment  string   // likewise
	Episode      string   // likewise
	Set          []string // KEY=VALUE; these values are kept, and the others are chosen around them
	Columns      columns.Names
	Recipe       RecipeOptions
}

// New chooses the settings for training a model on a dataset. log receives progress lines
// and the data's warnings. The caller closes the result.
func New(ctx context.Context, o Options, log func(string, ...any)) (_ *Config, err error) {
	c := &Config{options: o, reasons: map[string]string{}, fixed: map[string]bool{}}
	c.binding = config.Bind(&c.cfg)
	c.Chooser = defaults.New(&c.cfg, c.binding, c.fixed, c.reasons)
	var m *defaults.Model
	if o.Recipe.Command != nil {
		defer func() {
			if err != nil && c.imported != nil {
				c.imported.restoreFiles()
			}
		}()
		if m, err = c.importRecipe(ctx, log); err != nil {
			return nil, cmp.Or(ctx.Err(), exit.User(err))
		}
		o = c.options
	}
	if err := c.apply(o); err != nil {
		return nil, exit.User(err)
	}
	c.applyWarmupRatio()
	if err := inputs.CheckEscapes(c.cfg, log); err != nil {
		return nil, err
	}
	for _, input := range c.inputs() {
		if !utf8.ValidString(input) {
			return nil, exit.User(fmt.Errorf("%q is not UTF-8, so YAML cannot hold it; rename it", input))
		}
	}
	if m == nil || len(c.cfg.Train.NewTokens) > 0 {
		if m, err = openModel(ctx, o.Model, c.cfg.Train, c.cfg.Data.CacheDir, log); err != nil {
			return nil, err
		}
	}
	c.Model, c.earlier = m, trained.Load(ctx, m.Name, m.Local)
	c.describeModel(m)
	if err := c.chooseVision(m); err != nil {
		return nil, exit.User(err)
	}
	if err := c.chooseDriftAndReplay(m); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()
	ctx = sample.With(ctx, fetch.NewSampler(ctx, c.cfg.Data, log))
	measure := c.measure
	if c.cfg.Train.Generates() {
		measure = c.measurePrompts
	}
	if err := measure(ctx, log); err != nil {
		return nil, err
	}
	if err := c.scheduleRecipe(c.Counts()); err != nil {
		return nil, err
	}
	if err := c.checkVisionData(ctx, m); err != nil {
		return nil, exit.User(err)
	}
	c.choosePortable()
	asked := m.IsAdapter || o.LoRA || c.cfg.Train.LoRA.Rank > 0
	if asked || c.needsLoRA(m) {
		if err := c.useLoRA(asked); err != nil {
			return nil, err
		}
	}
	if err := c.inheritDropout(ctx); err != nil {
		return nil, err
	}
	if err := c.checkParts(); err != nil {
		return nil, exit.User(err)
	}
	c.Volume.Images = imagefeed.Measure(m.Source, c.Data)
	if err := c.ChooseSteps(ctx); err != nil {
		return nil, err
	}
	if c.cfg.Train.Generates() {
		if err := c.checkRewards(ctx, log); err != nil {
			return nil, err
		}
	}
	if len(c.todo) == 0 { // a value of --set may conflict with a chosen one
		if err := cmp.Or(c.checkRecipeWarmup(), c.binding.Check(), c.checkWarmup()); err != nil {
			return nil, exit.User(err)
		}
		if err := c.checkCacheTokens(); err != nil {
			return nil, exit.User(err)
		}
	}
	if c.usesReward(reward.Python) || c.hasTools() || c.cfg.Train.GRPO.Advantages != "" {
		c.tryRewards(ctx, c.notingTrainers(log))
	}
	c.fitCallSequences(ctx)
	c.pinRecipe()
	c.skipUnseenBadRows()
	c.noteSample()
	c.noteLongSequences(backend.HostMemory())
	c.noteValidationFile()
	if warning := stepsize.MaxLengthWarning(c.cfg); warning != "" {
		c.Notes = append(c.Notes, warning)
	}
	c.notePaths()
	if !m.Pretrained && c.cfg.Train.CheckInitialWeights(m.Source, c.cfg.Data) != nil {
		c.Notes = append(c.Notes, m.Dir+" has no weights, so train will stop; copy them there and repeat init, or set train.weights: fresh")
	}
	if warning := specialtokens.NewTokensWarning(c.cfg.Train.NewTokens, c.Data); warning != "" {
		c.Notes = append(c.Notes, warning)
	}
	return c, ctx.Err()
}

// apply puts the options into the configuration.
func (c *Config) apply(o Options) error {
	c.cfg.Model, c.cfg.Data.Format = o.Model, cmp.Or(o.Format, data.FormatAuto)
	for _, arg := range o.Data {
		c.cfg.Data.Path = append(c.cfg.Data.Path, DataPath(arg))
	}
	setsSource := slices.ContainsFunc(o.Set, func(assignment string) bool { return strings.HasPrefix(assignment, "data.sources.") })
	if sources := sourcesOf(c.cfg.Data.Path); setsSource || len(sources) < len(o.Data) {
		c.cfg.Data.Path, c.cfg.Data.Sources = nil, sources
	}
	if c.imported != nil {
		if c.imported.hasSources() { // in the recipe's order, in which a path may recur
			c.cfg.Data.Path, c.cfg.Data.Sources = nil, nil
			for _, path := range o.Data {
				c.cfg.Data.Sources = append(c.cfg.Data.Sources, data.Source{Path: []string{DataPath(path)}})
			}
		}
		c.applyRecipe()
	}
	if len(o.Rewards) > 0 || o.Environment != "" || o.Episode != "" { // the advice for an unknown key depends on the objective
		c.cfg.Train.Objective = "grpo"
	}
	for _, assignment := range o.Set {
		key, _, _ := strings.Cut(assignment, "=")
		if key = strings.TrimSpace(key); key == "model" || key == "data.path" || key == "data.sources" {
			return fmt.Errorf("--set %s: name the model with --model, and the data with --data", key)
		}
		c.binding.Set(assignment)
		c.fixed[key] = true
		c.explain(key, defaults.SetReason)
	}
	c.cfg.Data.ChatTemplate = cmp.Or(o.ChatTemplate, c.cfg.Data.ChatTemplate)
	if err := cmp.Or(c.applyTools(o), c.applyRewards(o.Rewards), c.checkColumnFlags()); err != nil {
		return err
	}
	if c.imported != nil && c.imported.RewardsOrigin != "" {
		c.explain("train.grpo.rewards", "%s", c.imported.RewardsOrigin)
	}
	// Keys of other sections may depend on values that are not chosen yet, so they are checked last.
	rows := c.cfg.Data
	rows.Images.Column = "unknown" // images would allow a fixed prompt
	invalid := len(rows.Check()) > 0 || !c.cfg.Train.Generates() && o.Columns.Answers == nil && c.cfg.Data.CheckAnswers() != nil
	sources := c.binding.Sources()
	for key := range c.fixed {
		invalid = invalid || sources[key].Name == ""
	}
	if invalid {
		return c.binding.Check()
	}
	return nil
}

// set assigns a value that needs no quoting, unless --set has assigned the key.
func (c *Config) set(key string, value any, reason string, args ...any) {
	if !c.fixed[key] {
		c.binding.SetBy("init", fmt.Sprint(key, "=", value))
		c.explain(key, reason, args...)
	}
}

func (c *Config) explain(key, reason string, args ...any) {
	c.reasons[key] = fmt.Sprintf(reason, args...)
}

func (c *Config) describeModel(m *defaults.Model) {
	size := fmt.Sprintf("%.3gM", float64(m.Config.NumParams())/1e6)
	if m.Config.NumParams() >= 999.5e6 {
		size = fmt.Sprintf("%.3gB", float64(m.Config.NumParams())/1e9)
	}
	if m.IsAdapter {
		c.explain("model", "an adapter, which is trained further; its base has %s parameters", size)
		return
	}
	if m.Pretrained {
		c.explain("model", "%s parameters, pretrained", size)
		return
	}
	c.explain("model", "%s parameters, randomly initialized", size)
	c.Notes = append(c.Notes, fmt.Sprintf("%s has no weights, so it is trained from scratch; to fine-tune, name a Hub model (OWNER/NAME) or a directory with weights", m.Name))
	if m.Tokenizer == nil {
		c.set("data.tokenizer", data.TokenizerTrain, "the model has none")
	}
}

// choosePortable sets the values that adapt to the hardware.
func (c *Config) choosePortable() {
	c.set("train.precision", "auto", "bf16 on GPUs, f32 on CPUs")
	c.set("train.export", "auto", "bf16 for a bf16 base, rounded so that servers keep the training")
	c.set("scaling.sharding.strategy", fsdp.AutoStrategy, "the fastest sharding and micro-batch that fit in memory")
	c.set("scaling.sharding.reduce_dtype", "auto", "bf16 on GPUs, which halves gradient traffic")
	c.set("scaling.nccl.require", "auto", "GPU nodes must use EFA; set any on a cluster without it")
	c.set("run.checkpoint.final", "auto", "skips the last checkpoint where deploy run would delete it with the cluster")
}

// inputs returns the paths and names of what the run reads.
func (c *Config) inputs() []string {
	return slices.Concat(configkey.Values(&c.cfg, configkey.Data), // first, since only one is named
		configkey.Values(&c.cfg, ^(configkey.Data|configkey.Code|configkey.Packages)), pydeps.Sources(".", c.code(), nil))
}

// notePaths names an input that a cluster would not receive.
func (c *Config) notePaths() {
	for _, path := range c.inputs() {
		if path != "" && !filepath.IsLocal(path) && !strings.Contains(path, "://") {
			c.Notes = append(c.Notes, fmt.Sprintf("%s is absolute or outside this directory, so it is not uploaded to a cluster; there it must exist on every node", path))
			return
		}
	}
}

var globEscaper = strings.NewReplacer(`\`, `\\`, "[", `\[`, "*", `\*`, "?", `\?`)

// DataPath returns the entry of data.path for a command-line argument. The name of an
// existing file is changed if it would be read as a keyword or as an invalid pattern.
func DataPath(arg string) string {
	switch _, err := filepath.Match(arg, ""); {
	case !hfcache.Exists(arg):
		return arg
	case err != nil:
		return globEscaper.Replace(arg)
	case arg == data.GoSource, arg == data.Stories, data.Settings{Path: []string{arg}}.Random():
		return "./" + arg
	}
	return arg
}
