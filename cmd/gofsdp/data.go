package main

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/infer"
	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

type dataCommand struct {
	Inspect   inspectCommand   `cmd:"" help:"Prepare a config's data, and show examples with their loss masks and a histogram of lengths."`
	Tokenizer tokenizerCommand `cmd:"" help:"Train a byte-level BPE tokenizer on text and write it as a tokenizer.json."`
}

// notef prints a line to standard error, which keeps standard output for the result.
func (a *app) notef(format string, args ...any) { fmt.Fprintln(a.err, text.Safef(format, args...)) }

type inspectCommand struct {
	configured
	Examples uint16 `short:"n" default:"3" help:"Number of training examples to show, per source."`
	Full     bool   `help:"Show each example whole, instead of only the ends of its long spans."`
}

// Run prepares the data without loading the model's weights.
func (c *inspectCommand) Run(a *app) error {
	cfg, b, err := c.load(a)
	if err != nil {
		return err
	}
	resumed, _ := preflight.ReadCheckpoint(a.ctx, cfg.Run)
	request := derive.NewRequest(*cfg, b.Sources(), resumed.Settings)
	*cfg = request.Config
	if err := fetch.Data(a.ctx, &cfg.Data, &cfg.Train.Task.Path, a.notef); err != nil {
		return err
	}
	cfg.Model, err = fetch.ModelWithBase(a.ctx, cfg.Model, cfg.Train.LoRA.BaseModel, cfg.Data.CacheDir, hub.Options{Log: a.notef})
	if err != nil {
		return err
	}
	src, tok, err := cfg.Train.OpenTokenizer(cfg.Model)
	if err != nil {
		return exit.User(err)
	}
	log := func(format string, args ...any) { a.printf("%s\n", text.Safef(format, args...)) }
	if resumed.Step > 0 {
		log("the run resumes at step %d, and its omitted keys keep the checkpoint's values", resumed.Step)
	}
	request.Log = log
	local, derived, err := request.Preview(a.ctx, *cfg)
	if err != nil {
		return cmp.Or(a.ctx.Err(), exit.User(err))
	}
	*cfg = local
	if cfg.Data, err = cfg.Train.DataSettings(cfg.Data); err != nil {
		return exit.User(err)
	}
	if chosen := derived.Defaults(); len(chosen.Values) > 0 {
		log("the run derives %s", defaults.Describe(chosen.Values))
	}
	if choice := derived.Choice; choice.Values != nil {
		log("on %s with enough memory, examples_per_step chooses %v", text.Count(cfg.Scaling.Workers, "rank"), choice)
	}
	work := train.Work{Model: cfg.Model, Data: imagefeed.Enable(cfg.Data, src), Train: cfg.Train}
	d, err := work.OpenData(a.ctx, src.Config, tok, log)
	if err != nil {
		return cmp.Or(a.ctx.Err(), exit.User(err))
	}
	rejected := work.CheckData(a.ctx, src, d, log)
	inspect := d.Inspect
	if c.Full {
		inspect = d.InspectFull
	}
	return errors.Join(inspect(a.out, int(c.Examples)), cmp.Or(a.ctx.Err(), exit.User(rejected)), d.Close())
}

type tokenizerCommand struct {
	Text      []string `arg:"" help:"Files, directories or globs; gosource is Go's standard library."`
	Out       string   `short:"o" default:"tokenizer.json" help:"File to write."`
	VocabSize int      `default:"4096" help:"Vocabulary size, including the end-of-text token."`
	Pattern   string   `default:"qwen2" enum:"qwen2,gpt2,llama3" help:"Pre-tokenizer pattern: qwen2, gpt2 or llama3."`
	MaxBytes  int64    `default:"0" help:"Maximum bytes of text to train on; 0 uses all."`
	infer.DataFlags
}

// Run trains the tokenizer and writes it.
func (c *tokenizerCommand) Run(a *app) error {
	if store.IsURI(c.Out) {
		return exit.User(errors.New("--out: is on S3; write a local file and upload it"))
	}
	if err := vacant(c.Out); err != nil {
		return exit.User(err)
	}
	if c.VocabSize < 257 {
		return exit.User(fmt.Errorf("--vocab-size: %d is less than 257: the 256 bytes and end-of-text", c.VocabSize))
	}
	text, err := c.Settings(a.console(), c.Text)
	if err != nil {
		return err
	}
	text.MaxBytes = c.MaxBytes
	if err := fetch.Data(a.ctx, &text, nil, a.notef); err != nil {
		return a.console().InputError(err)
	}
	texts, err := data.TextsWithLog(a.ctx, text, a.notef)
	if err != nil {
		return a.console().InputError(err)
	}
	tok, err := tokenizer.Train(texts, tokenizer.Options{VocabSize: c.VocabSize, Pattern: tokenizer.Pattern(c.Pattern)})
	if err != nil {
		return exit.User(err)
	}
	file, err := tok.MarshalJSON()
	if err != nil {
		return err
	}
	if err := atomicfile.Write(c.Out, append(file, '\n'), 0o644); err != nil {
		return exit.User(err)
	}
	a.printf("wrote %s: %d entries\n", c.Out, tok.VocabSize())
	return nil
}
