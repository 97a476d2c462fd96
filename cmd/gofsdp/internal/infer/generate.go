package infer

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"golang.org/x/term"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// GenerateFlags are the flags that generate and deploy generate share.
type GenerateFlags struct {
	modelFlags
	Prompt      []string `short:"p" sep:"none" placeholder:"TEXT" help:"Text to continue; - reads standard input."`
	Chat        bool     `help:"Send prompts as user messages through the model's chat template, and print only the replies. Without -p or --input, hold a conversation with one message per line of standard input."`
	System      *string  `placeholder:"TEXT" help:"With --chat: the system message; by default that of the model's training, and '' is none."`
	Instruction *string  `placeholder:"TEXT" help:"With --chat and without --input: the paragraph that starts each message, or only the first if the model was trained that way; by default the instruction of the model's training, and '' is none."`
	Temperature float64  `default:"0.8" help:"Sampling temperature; 0 is greedy decoding."`
	TopP        float64  `default:"0.95" help:"Nucleus sampling: keep the most likely tokens up to this total probability."`
	Seed        uint64   `default:"0" help:"Random seed for sampling."`

	Input []string `sep:"none" placeholder:"FILE" help:"Answer every row of this file, directory or dataset, and print JSON Lines; may be repeated."`
	Batch *uint16  `placeholder:"N" help:"With --input: replies to generate at once, each with its own KV cache if memory allows; by default 16 or, on the GPUs of --ranks and deploy, as many per rank as fit."`
	DataFlags
	toolFlags
}

// Generate is the command generate.
type Generate struct {
	GenerateFlags
	Tokens *int     `short:"n" placeholder:"N" help:"Maximum number of new tokens; by default 128 for a single prompt, and 2048 in a conversation, with --input and with tools, whose results count too."`
	Image  []string `sep:"none" placeholder:"FILE" help:"With --chat and --prompt: an image to put before the text, or at its <image> tag; may be repeated."`
	Video  []string `sep:"none" placeholder:"FILE" help:"With --chat and --prompt: a video file to put before the text, or at its <video> tag; may be repeated."`
	rankFlags
}

// check returns what is wrong with the flags. asRun means that they are for several ranks.
func (c *GenerateFlags) check(tokens *int, asRun bool) error {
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
	if c.system() != "" && !c.isChat() {
		errs = append(errs, errors.New("--system needs --chat"))
	}
	if c.Instruction != nil && (!c.isChat() || c.Input != nil) {
		errs = append(errs, errors.New("--instruction needs --chat; for the rows of --input, use --set data.instruction=TEXT"))
	}
	if c.Batch != nil && *c.Batch < 1 {
		errs = append(errs, errors.New("--batch: 0 is below the minimum, 1"))
	}
	setsRows := slices.ContainsFunc(c.Set, func(s string) bool { return !asRun && !c.hasTools() && !setsSpeculation(s) || setsData(s) })
	switch {
	case c.Input == nil && (c.Batch != nil || c.Format != data.FormatAuto || setsRows):
		errs = append(errs, errors.New("--batch, --format and --set need --input"))
	case c.Input != nil && c.Prompt != nil:
		errs = append(errs, errors.New("--input cannot be combined with --prompt; the rows hold the prompts"))
	}
	return errors.Join(errs...)
}

// job reads any single prompt. tokens is the flag, or nil. alone means one device.
func (c *GenerateFlags) job(a Console, tokens *int, alone bool) (j inferenceJob, err error) {
	if err := inputs.CheckTextEscapes("--system", c.system(), a.notef); err != nil {
		return j, err
	}
	j = inferenceJob{mode: train.InferGenerate, model: c.Model, inputs: c.Input, set: c.Set, output: a.Out}
	var prompts []string
	if c.Input == nil && !c.converses() {
		var prompt string
		prompt, err = inference.ReadPrompt(c.Prompt, os.Stdin, a.notef)
		prompts = []string{prompt}
		if !c.hasTools() {
			tokens = cmp.Or(tokens, new(inference.PromptTokens))
		}
	}
	j.flags = []assignment{
		{"--tokens", fmt.Sprint("train.sample.tokens=", *cmp.Or(tokens, new(inference.LongTokens)))},
		{"--seed", fmt.Sprint("train.seed=", int64(c.Seed))},
	}
	if c.System != nil {
		j.flags = append(j.flags, assignment{"--system", trained.SystemKey + "=" + *c.System})
	}
	if c.Instruction != nil {
		j.flags = append(j.flags, assignment{"--instruction", trained.InstructionKey + "=" + *c.Instruction})
	}
	c.addCode(&j, nil)
	if alone {
		j.alone = func(t *train.Settings) {
			t.Sample.Prompts, t.Task.Batch = prompts, int(*cmp.Or(c.Batch, new(uint16(t.Task.Batch))))
		}
	} else if prompts != nil {
		j.flags, j.result = append(j.flags, listAssignment("--prompt", "train.sample.prompts", prompts)), inference.TextFile
	}
	return j, err
}

func (c *GenerateFlags) system() string { return *cmp.Or(c.System, new("")) }

func (c *GenerateFlags) isChat() bool { return c.Chat || c.hasTools() }

func (c *GenerateFlags) converses() bool { return c.isChat() && c.Prompt == nil && c.Input == nil }

// Run answers a dataset, holds a conversation or answers one prompt.
func (c *Generate) Run(a Console, k *kong.Context) error {
	shared := c.GenerateFlags
	if c.Image != nil { // then this key needs no --input
		shared.Set = slices.DeleteFunc(slices.Clone(c.Set), func(s string) bool { return strings.HasPrefix(s, trained.ImageLimitKey+"=") })
	}
	if c.Video != nil {
		shared.Set = slices.DeleteFunc(slices.Clone(shared.Set), func(s string) bool {
			return strings.HasPrefix(s, "data.videos.") && !strings.HasPrefix(s, "data.videos.column=")
		})
	}
	if err := errors.Join(shared.check(c.Tokens, c.Ranks != nil), c.rankFlags.check(), c.checkImages()); err != nil {
		return exit.User(err)
	}
	j, err := c.job(a, c.Tokens, c.Ranks == nil)
	j.images, j.videos = c.Image, c.Video
	switch {
	case err != nil:
		return err
	case c.Ranks != nil:
		return c.run(a, k, j)
	case !c.converses():
		return c.runAlone(a, k, j)
	}
	cfg, b, err := j.config(a, k, "")
	if err != nil {
		return err
	}
	return c.withModel(a, cfg, b, func(job inference.Job) error {
		job.Stream = a.Out
		return job.Converse(a.Context, os.Stdin, a.Err, term.IsTerminal(int(os.Stdin.Fd())))
	})
}

func (c *Generate) checkImages() error {
	medium := "image"
	if c.Video != nil {
		medium = "video"
	}
	switch {
	case c.Image == nil && c.Video == nil:
	case c.Input != nil || c.Ranks != nil:
		return fmt.Errorf("--%s cannot be combined with --input or --ranks; give the %[1]ss in the rows of --input", medium)
	case !c.isChat() || c.Prompt == nil:
		return fmt.Errorf("--%s needs --chat and --prompt", medium)
	}
	return nil
}
