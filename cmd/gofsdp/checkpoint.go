package main

import (
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/export"
)

type checkpointCommand struct {
	Ls     checkpointListCommand   `cmd:"" help:"List a run's checkpoints, newest first."`
	Verify checkpointVerifyCommand `cmd:"" help:"Verify the checksums of a checkpoint, or of all checkpoints of a run."`
	Export checkpointExportCommand `cmd:"" help:"Write a checkpoint, or a run's exported or else newest step, as a Hugging Face directory. An adapter is merged into its base, and an f32 model is rounded to bf16."`
}

type checkpointPath struct {
	Path string `arg:"" help:"Checkpoint or run directory, local or s3://."`
}

// print lists the checkpoints that read accepts, and returns the others' errors.
func (c checkpointPath) print(a *app, suffix string, read func(context.Context, string) (*checkpoint.Manifest, error)) error {
	dirs, err := checkpoint.Find(a.ctx, c.Path)
	if err != nil {
		return exit.User(err)
	}
	var errs []error
	for _, dir := range dirs {
		m, err := read(a.ctx, dir)
		errs = append(errs, err)
		if err == nil {
			a.printf("%s  %v%s\n", dir, m, suffix)
		}
	}
	return errors.Join(errs...)
}

type checkpointListCommand struct{ checkpointPath }

// Run reads only the manifests.
func (c *checkpointListCommand) Run(a *app) error { return c.print(a, "", checkpoint.Load) }

type checkpointVerifyCommand struct{ checkpointPath }

// Run reads every byte.
func (c *checkpointVerifyCommand) Run(a *app) error {
	return c.print(a, "  ok", checkpoint.Verify)
}

type checkpointExportCommand struct {
	Path      string `arg:"" help:"Checkpoint, run, adapter or model directory, local or s3://."`
	Out       string `arg:"" help:"Directory to create, local or s3://."`
	Precision string `default:"auto" enum:"auto,f32,bf16" help:"Type of the exported weights: f32 or bf16. auto is bf16 for a bf16 base or a model directory, and otherwise f32."`
	Rounding  string `default:"auto" enum:"auto,nearest,stochastic" help:"How bf16 weights are rounded: nearest, or stochastic, which keeps small updates on average. auto follows train.export_rounding of the run."`
	Adapter   bool   `help:"Write a LoRA checkpoint's adapter, in f32, instead of the merged model."`
	Base      string `placeholder:"MODEL" help:"The model that was trained from, in place of the recorded one: an adapter's base, or the source of frozen weights and of a Qwen3.5 model's vision and mtp tensors."`

	WithPrompts bool `help:"Include the system prompt and the instruction of training, for a model that others will use. The card's example then has them, and generate and eval apply them."`
}

// Run exports without loading the model into memory.
func (c *checkpointExportCommand) Run(a *app) error {
	source, err := export.Write(a.ctx, c.Path, c.Out, export.Options{
		Precision: c.Precision, Rounding: c.Rounding, AdapterOnly: c.Adapter, Base: c.Base, WithPrompts: c.WithPrompts, Log: a.notef,
	})
	if err == nil {
		a.printf("exported %s to %s\n", source, c.Out)
	}
	return exit.User(err)
}
