package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/hub"
	"github.com/gofsdp/gofsdp/train"
)

// modelFlags are the flags that eval and generate share.
type modelFlags struct {
	Model     string `arg:"" help:"Directory with weights or an adapter, such as runs/quickstart-0001/model, or a Hub name or s3:// URI, which is downloaded if necessary."`
	Precision string `default:"f32" enum:"f32,bf16" help:"Compute precision: f32 or bf16."`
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
	dev, err := on.Open(s)
	return dev, train.Place{Apart: on.Limits(s, fsdp.Mesh{})}, err
}

// withModel calls use with the model on an open device, and rewords input errors
// in terms of flags.
func (f modelFlags) withModel(a *app, cacheDir string, use func(train.Inference) error) error {
	name, err := fetch.Model(a.ctx, f.Model, cacheDir, hub.Options{Weights: true, Log: a.notef})
	if err != nil {
		return byFlag(err)
	}
	dev, place, err := f.open(a)
	if err != nil {
		return err
	}
	err = use(train.Inference{Model: name, Precision: f.Precision, Place: place, Device: dev})
	if exit.Code(a.ctx, err) == exit.Usage {
		err = a.textError(err)
	}
	return errors.Join(err, dev.Close())
}

type generateCommand struct {
	modelFlags
	Prompt      string  `short:"p" help:"Text to continue; - reads standard input."`
	Chat        bool    `help:"Send the prompt as a user message through the model's chat template, and print only the reply."`
	System      string  `placeholder:"TEXT" help:"With --chat: the system message."`
	Tokens      int     `short:"n" default:"128" help:"Maximum number of new tokens."`
	Temperature float64 `default:"0.8" help:"Sampling temperature; 0 is greedy decoding."`
	TopP        float64 `default:"0.95" help:"Nucleus sampling: keep the most likely tokens up to this total probability."`
	Seed        uint64  `default:"0" help:"Random seed for sampling."`
}

// check returns what is wrong with the flags.
func (c *generateCommand) check() error {
	var errs []error
	if c.Tokens < 1 {
		errs = append(errs, fmt.Errorf("--tokens: %d is below the minimum, 1", c.Tokens))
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
	return errors.Join(errs...)
}

// Run prints the prompt and its continuation, or the chat reply.
func (c *generateCommand) Run(a *app) error {
	if err := c.check(); err != nil {
		return exit.User(err)
	}
	if c.Prompt == "-" {
		text, err := io.ReadAll(os.Stdin)
		if err != nil {
			return err
		}
		c.Prompt = string(text)
	}
	prompt := train.Prompt{Text: c.Prompt, Chat: c.Chat, System: c.System}
	sample := train.Sample{Tokens: c.Tokens, Temperature: c.Temperature, TopP: c.TopP}
	return c.withModel(a, "", func(model train.Inference) error {
		printed := false
		err := model.Generate(a.ctx, prompt, sample, c.Seed, func(text []byte) {
			a.printf("%s", text)
			printed = true
		})
		if printed {
			a.printf("\n")
		}
		return err
	})
}
