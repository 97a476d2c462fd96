package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"golang.org/x/term"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/escapes"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/run/answer"
	"github.com/gofsdp/gofsdp/internal/run/backend"
	"github.com/gofsdp/gofsdp/train"
)

// modelFlags are the flags that eval and generate share.
type modelFlags struct {
	Model     string `arg:"" help:"Directory with weights or an adapter, such as runs/quickstart-0001/model, or a Hub name or s3:// URI, which is downloaded if necessary."`
	Base      string `placeholder:"MODEL" help:"The base of an adapter, in place of the one that it records."`
	Precision string `default:"auto" enum:"auto,f32,bf16" help:"Compute precision: f32 or bf16; auto is bf16 on GPUs and f32 on CPUs."`
	Threads   int    `default:"0" help:"CPU threads; 0 uses all cores."`
	Device    string `default:"auto" enum:"auto,cpu,cuda,sim" help:"Device: auto, cpu, cuda or sim (see scaling.device)."`
}

// open opens the device.
func (f modelFlags) open(a *app) (device.Device, train.Place, error) {
	s := config.Scaling{Workers: 1, Nodes: 1, Threads: f.Threads, ISA: backend.Auto, Device: f.Device, Graphs: "auto"}
	on, err := backend.Choose(s, a.err)
	if err != nil {
		return nil, train.Place{}, byFlag(err)
	}
	on.OnRefusedGraph(func(err error) { a.notef("warning: %v; continuing without CUDA graphs", err) })
	dev, err := on.Open(s)
	return dev, train.Place{Apart: on.Limits(s, fsdp.Mesh{})}, err
}

// withModel calls use with the model on an open device, and rewords input errors
// in terms of flags.
func (f modelFlags) withModel(a *app, cacheDir string, use func(train.Inference) error) error {
	dev, place, err := f.open(a)
	if err != nil {
		return err
	}
	model := train.Inference{Model: f.Model, Base: f.Base, Precision: f.Precision, Place: place, Device: dev}
	if model.Model, err = answer.Download(a.ctx, model, cacheDir, a.notef); err != nil {
		return errors.Join(byFlag(err), dev.Close())
	}
	err = use(model)
	if exit.Code(a.ctx, err) == exit.Usage {
		err = a.textError(err)
	}
	return errors.Join(err, dev.Close())
}

// generateFlags are the flags that generate and deploy generate share.
type generateFlags struct {
	modelFlags
	Prompt      []string `short:"p" sep:"none" placeholder:"TEXT" help:"Text to continue; - reads standard input."`
	Chat        bool     `help:"Send prompts as user messages through the model's chat template, and print only the replies. Without -p or --input, hold a conversation with one message per line of standard input."`
	System      string   `placeholder:"TEXT" help:"With --chat: the system message."`
	Temperature float64  `default:"0.8" help:"Sampling temperature; 0 is greedy decoding."`
	TopP        float64  `default:"0.95" help:"Nucleus sampling: keep the most likely tokens up to this total probability."`
	Seed        uint64   `default:"0" help:"Random seed for sampling."`

	Input []string `sep:"none" placeholder:"FILE" help:"Answer every row of this file, directory or dataset, and print JSON Lines; may be repeated."`
	Batch *uint16  `placeholder:"N" help:"With --input: replies to generate at once, each with its own KV cache; by default 16 or, on the GPUs of --ranks and deploy, as many per rank as fit."`
	dataFlags
}

type generateCommand struct {
	generateFlags
	Tokens *int     `short:"n" placeholder:"N" help:"Maximum number of new tokens; by default 128 for a single prompt, and 2048 in a conversation and with --input."`
	Image  []string `sep:"none" placeholder:"FILE" help:"With --chat and --prompt: an image to put before the text, or at its <image> tag; may be repeated."`
	rankFlags
}

// check returns what is wrong with the flags. asRun means that they are for several ranks.
func (c *generateFlags) check(tokens *int, asRun bool) error {
	var errs []error
	if asRun && c.Input == nil && c.Prompt == nil {
		errs = append(errs, errors.New("give --input or --prompt; a conversation runs only on one device of this machine"))
	}
	if tokens != nil && *tokens < 1 {
		errs = append(errs, fmt.Errorf("--tokens: %d is below the minimum, 1", *tokens))
	}
	if !(c.Temperature >= 0) {
		errs = append(errs, fmt.Errorf("--temperature: %v is below the minimum, 0", c.Temperature))
	}
	if !(c.TopP >= 0 && c.TopP <= 1) {
		errs = append(errs, fmt.Errorf("--top-p: %v is not between 0 and 1", c.TopP))
	}
	if c.System != "" && !c.Chat {
		errs = append(errs, errors.New("--system needs --chat"))
	}
	if c.Batch != nil && *c.Batch < 1 {
		errs = append(errs, errors.New("--batch: 0 is below the minimum, 1"))
	}
	setsRows := slices.ContainsFunc(c.Set, func(s string) bool { return !asRun || strings.HasPrefix(s, "data.") })
	switch {
	case c.Input == nil && (c.Batch != nil || c.Format != data.FormatAuto || setsRows):
		errs = append(errs, errors.New("--batch, --format and --set need --input"))
	case c.Input != nil && c.Prompt != nil:
		errs = append(errs, errors.New("--input cannot be combined with --prompt; the rows hold the prompts"))
	}
	return errors.Join(errs...)
}

// job describes the command as a run. tokens is the flag, or nil.
func (c *generateFlags) job(a *app, tokens *int) (j inferenceJob, err error) {
	j = inferenceJob{mode: train.InferGenerate, model: c.Model, inputs: c.Input, set: answer.WithoutAnswers(c.Set), output: a.out}
	j.deliver = func(string) error { return nil }
	if c.Input == nil {
		var prompt string
		prompt, err = answer.ReadPrompt(c.Prompt, os.Stdin, a.notef)
		j.inputs, tokens = []string{data.RandomTokens}, cmp.Or(tokens, new(answer.PromptTokens)) // a run must name data
		j.flags = []assignment{listAssignment("--prompt", "train.sample.prompts", []string{prompt})}
		j.deliver = func(dir string) error { return a.printResult(dir, answer.TextFile) }
	}
	j.flags = append(j.flags,
		assignment{"--tokens", fmt.Sprint("train.sample.tokens=", *cmp.Or(tokens, new(answer.LongTokens)))},
		assignment{"--seed", fmt.Sprint("train.seed=", int64(c.Seed))})
	return j, err
}

// Run answers a dataset, holds a conversation or answers one prompt.
func (c *generateCommand) Run(a *app, k *kong.Context) error {
	shared := c.generateFlags
	if c.Image != nil { // then this key needs no --input
		shared.Set = slices.DeleteFunc(slices.Clone(c.Set), func(s string) bool { return strings.HasPrefix(s, answer.ImageLimitKey+"=") })
	}
	if err := errors.Join(shared.check(c.Tokens, c.Ranks != nil), c.rankFlags.check(), c.checkImages()); err != nil {
		return exit.User(err)
	}
	if c.Ranks == nil { // a run warns of its own settings
		escapes.WarnText("--system", c.System, a.notef)
	}
	switch {
	case c.Ranks != nil:
		j, err := c.job(a, c.Tokens)
		if err != nil {
			return err
		}
		return c.rankFlags.run(a, k, j)
	case c.Input != nil:
		return c.answerDataset(a)
	case c.Chat && c.Prompt == nil:
		return c.withGenerator(a, answer.LongTokens, func(g answer.Generator) error {
			return g.Converse(a.ctx, c.System, os.Stdin, term.IsTerminal(int(os.Stdin.Fd())))
		})
	}
	text, err := answer.ReadPrompt(c.Prompt, os.Stdin, a.notef)
	if err != nil {
		return err
	}
	rows, err := c.dataSettings(a, []string{data.RandomTokens})
	if err != nil {
		return err
	}
	return c.withGenerator(a, answer.PromptTokens, func(g answer.Generator) error {
		limit := answer.Input{Set: c.Set, Rows: &rows, Log: a.notef}.ImageLimit(g.Model)
		return g.Prompt(a.ctx, train.Prompt{Text: text, Chat: c.Chat, System: c.System, Images: &c.Image, ImageTokens: limit})
	})
}

func (c *generateCommand) checkImages() error {
	switch {
	case c.Image == nil:
	case c.Input != nil || c.Ranks != nil:
		return errors.New("--image cannot be combined with --input or --ranks; give the images in the rows of --input")
	case !c.Chat || c.Prompt == nil:
		return errors.New("--image needs --chat and --prompt")
	}
	return nil
}

func (c *generateCommand) answerDataset(a *app) error {
	if c.Chat {
		c.Set = append(c.Set, "data.template.chat=true")
	}
	c.Set = answer.WithoutAnswers(c.Set)
	rows, err := c.dataSettings(a, c.Input)
	if err != nil {
		return err
	}
	if c.System != "" {
		rows.System, c.Set = c.System, append(c.Set, "data.system="+c.System)
	}
	if err := fetch.EvalData(a.ctx, &rows, a.notef); err != nil {
		return a.textError(err)
	}
	batch := *cmp.Or(c.Batch, new(uint16(answer.DefaultBatch)))
	return c.withGenerator(a, answer.LongTokens, func(g answer.Generator) error {
		answer.Input{Args: c.Input, Set: c.Set, Rows: &rows, Log: a.notef}.FollowTraining(a.ctx, c.Model, g.Model)
		return g.Dataset(a.ctx, rows, int(batch))
	})
}

func (c *generateCommand) withGenerator(a *app, defaultTokens int, use func(answer.Generator) error) error {
	sample := train.Sample{Tokens: *cmp.Or(c.Tokens, &defaultTokens), Temperature: c.Temperature, TopP: c.TopP}
	return c.withModel(a, "", func(model train.Inference) error {
		return use(answer.Generator{Model: model, Sample: sample, Seed: c.Seed, Out: a.out, Err: a.err})
	})
}
