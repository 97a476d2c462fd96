package infer

import (
	"errors"
	"fmt"
	"slices"
	"strings"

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

// DataFlags tell commands without a config how to read their files.
type DataFlags struct {
	Format string   `default:"auto" enum:"auto,text,jsonl,json,csv,tsv,parquet,arrow" help:"File format (data.format): auto, text, jsonl, json, csv, tsv, parquet or arrow."`
	Set    []string `sep:"none" placeholder:"KEY=VALUE" help:"Set a config key that controls how rows are read, such as data.text_key=body; may be repeated."`
}

// readingKeys are the keys of the data section that DataFlags.Set accepts.
var readingKeys = []string{"format", "rows", "text_key", "template.text", "template.prompt", "template.completion", "template.chosen", "template.rejected", "template.chat", "chat_template", "chat_rendering", "system", "loss", "long_rows", "whole_rows", "bad_rows", "include", "images.max_tokens", "images.column", "images.root", "images.link_target"}

// Settings returns the settings for these files.
func (f DataFlags) Settings(a Console, paths []string) (data.Settings, error) {
	job, err := f.localJob(a, func(cfg *config.Config) { cfg.Data.Path, cfg.Train.Inference = paths, train.InferLoss })
	return job.Config.Data, err
}

// localJob returns a job for one device, without its model. fill applies the other flags, which unlike their keys have no upper limits.
func (f DataFlags) localJob(a Console, fill func(*config.Config)) (answer.Job, error) {
	job := answer.Job{Config: new(config.Config), Log: a.notef}
	b := config.Bind(job.Config)
	job.Config.Data.Format = f.Format
	fill(job.Config)
	for _, s := range f.Set {
		if key, _, _ := strings.Cut(s, "="); !slices.Contains(readingKeys, strings.TrimPrefix(key, "data.")) {
			return job, exit.User(fmt.Errorf("--set %s: this command accepts only data.%s", key, strings.Join(readingKeys, ", data.")))
		}
		b.Set(s)
	}
	escapes.Warn(config.Config{Data: job.Config.Data}, a.notef)
	job.Explicit = answer.ExplicitKeys(b.Sources())
	return job, exit.User(b.Check())
}

// modelFlags are the flags that eval and generate share.
type modelFlags struct {
	Model     string `arg:"" help:"Directory with weights or an adapter, such as runs/quickstart-0001/model, or a Hub name or s3:// URI, which is downloaded if necessary."`
	Base      string `placeholder:"MODEL" help:"The base of an adapter, in place of the one that it records."`
	Precision string `default:"auto" enum:"auto,f32,bf16" help:"Compute precision: f32 or bf16; auto is bf16 on GPUs and f32 on CPUs."`
	Threads   int    `default:"0" help:"CPU threads; 0 uses all cores."`
	Device    string `default:"auto" enum:"auto,cpu,cuda,sim" help:"Device: auto, cpu, cuda or sim (see scaling.device)."`
}

// open opens the device.
func (f modelFlags) open(a Console) (device.Device, train.Place, error) {
	s := config.Scaling{Workers: 1, Nodes: 1, Threads: f.Threads, ISA: backend.Auto, Device: f.Device, Graphs: "auto"}
	on, err := backend.Choose(s, a.Err)
	if err != nil {
		return nil, train.Place{}, FlagError(err)
	}
	on.OnRefusedGraph(func(err error) { a.notef("warning: %v; continuing without CUDA graphs", err) })
	dev, err := on.Open(s)
	return dev, train.Place{Apart: on.Limits(s, fsdp.Mesh{})}, err
}

// withModel calls use with the model on an open device, and rewords input errors
// in terms of flags.
func (f modelFlags) withModel(a Console, cacheDir string, use func(train.Inference) error) error {
	dev, place, err := f.open(a)
	if err != nil {
		return err
	}
	model := train.Inference{Model: f.Model, Base: f.Base, Precision: f.Precision, Place: place, Device: dev}
	if model.Model, err = answer.Download(a.Context, model, cacheDir, a.notef); err != nil {
		return errors.Join(FlagError(err), dev.Close())
	}
	return errors.Join(a.explain(use(model)), dev.Close())
}

// runAlone runs a job of localJob.
func (f modelFlags) runAlone(a Console, job answer.Job) error {
	job.Config.Model, job.Rows = f.Model, job.Config.Data
	if err := fetch.EvalData(a.Context, &job.Rows, a.notef); err != nil {
		return a.InputError(err)
	}
	return f.withModel(a, job.Rows.CacheDir, func(model train.Inference) error {
		job.Model = model
		return job.RunAlone(a.Context)
	})
}
