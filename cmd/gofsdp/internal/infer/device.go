package infer

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

// DataFlags tell commands without a config how to read their files.
type DataFlags struct {
	Format string   `default:"auto" enum:"auto,text,jsonl,json,csv,tsv,parquet,arrow,xlsx" help:"File format (data.format): auto, text, jsonl, json, csv, tsv, parquet, arrow or xlsx."`
	Set    []string `sep:"none" placeholder:"KEY=VALUE" help:"Set a config key that controls how rows are read, such as data.text_key=body; may be repeated."`

	CacheDir string `placeholder:"DIR" help:"Directory for tokenized data, downloads from S3 and queued rows; empty uses gofsdp in the user's cache directory, and TMPDIR for the rows."`
}

// readingKeys are the keys of the data section that DataFlags.Set accepts.
var readingKeys = []string{"format", "sheet", "rows", "text_key", "template.text", "template.prompt", "template.completion", "template.chosen", "template.rejected", "template.each", "template.chat", "chat_template", "chat_rendering", "system", "instruction", "loss", "long_rows", "whole_rows", "bad_rows", "empty_answers", "min_kept", "allow", "include", "images.max_tokens", "images.min_tokens", "images.column", "images.root", "images.link_target", "images.strip_prefix", "images.coordinates", "videos.fps", "videos.max_frames", "videos.frame_tokens", "videos.column", "videos.files", "videos.decode_gigapixels"}

// setKeys applies the values of --set, which may name readingKeys, the other keys, and the keys of those sections.
func setKeys(b *config.Binding, set, others []string, sections ...string) error {
	var keys []string
	for _, key := range readingKeys {
		keys = append(keys, "data."+key)
	}
	keys = append(keys, others...)
	accepted := strings.Join(keys, ", ")
	if sections != nil {
		accepted = "the keys of " + strings.Join(sections, " and ") + ", and " + accepted
	}
	for _, s := range set {
		key, _, _ := strings.Cut(s, "=")
		if section, _, _ := strings.Cut(key, "."); !slices.Contains(sections, section) && !slices.Contains(keys, key) {
			return exit.User(fmt.Errorf("--set %s: this command accepts only %s", key, accepted))
		}
		b.Set(s)
	}
	return nil
}

// Settings returns the settings for these files.
func (f DataFlags) Settings(a Console, paths []string) (data.Settings, error) {
	var cfg struct {
		Data data.Settings `yaml:"data"`
	}
	b := config.Bind(&cfg)
	cfg.Data.Path, cfg.Data.Format = paths, f.Format
	err := setKeys(b, f.Set, nil)
	return cfg.Data, exit.User(cmp.Or(err, inputs.CheckEscapes(config.Config{Data: cfg.Data}, a.notef), b.Check(), cfg.Data.CheckAnswers()))
}

// modelFlags are the flags that eval and generate share.
type modelFlags struct {
	Model     string  `arg:"" help:"Directory with weights or an adapter, such as runs/quickstart-0001/model, or a Hub name or s3:// URI, which is downloaded if necessary."`
	Base      string  `placeholder:"MODEL" help:"The base of an adapter, in place of the one that it records."`
	Precision string  `default:"auto" enum:"auto,f32,bf16" help:"Compute precision: f32 or bf16; auto is bf16 on GPUs and f32 on CPUs."`
	Quantize  *string `enum:"int8" placeholder:"int8" help:"Quantize a dense model's projections and LM head to 8 bits as they load, and multiply in integers. It is faster and slightly less exact."`
	Threads   int     `default:"0" help:"CPU threads; 0 uses all cores."`
	Device    string  `default:"auto" enum:"auto,cpu,cuda,sim" help:"Device: auto, cpu, cuda or sim (see scaling.device)."`
}

// withModel calls use with a job whose model is on one device, and rewords input errors in terms of flags.
func (f modelFlags) withModel(a Console, cfg *config.Config, b *config.Binding, use func(inference.Job) error) (err error) {
	job := inference.Job{Config: cfg, Explicit: inference.ExplicitKeys(b.Sources()), Rows: cfg.Data, Log: a.notef}
	if err := fetch.EvalData(a.Context, &job.Rows, a.notef); err != nil {
		return a.InputError(err)
	}
	s := config.Scaling{Workers: 1, Nodes: 1, Threads: f.Threads, ISA: backend.Auto, Device: f.Device, Graphs: "auto"}
	on, err := backend.Choose(s, a.Err)
	if err != nil {
		return FlagError(err)
	}
	on.OnRefusedGraph(func(err error) { a.notef("warning: %v; continuing without CUDA graphs", err) })
	dev, err := on.Open(s)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dev.Close()) }()
	limits := on.Limits(s, fsdp.Mesh{})
	memory := autoplan.Memory{Host: dev.Info().Memory, HostOverhead: on.HostOverhead(s)}
	if limits != nil {
		memory.GPU = dev.Info().Memory
		memory.GPUOverhead = limits.Overhead
		memory.Host = limits.Host
	}
	problem := autoplan.Problem{Config: *cfg, Hardware: on.Profile(s), Memory: memory}
	job.Model = inference.Model{
		Name:      f.Model,
		Base:      f.Base,
		Precision: f.Precision,
		Int8:      f.Quantize != nil,
		Env:       train.RankEnv{DeviceMemory: limits, DraftsFit: problem.DraftsFit(), SpareBytes: problem.SpareBytes},
		Device:    dev,
		Log:       a.notef,
	}
	if cfg.Train.Inference == train.InferDrift {
		err = job.DownloadForDrift(a.Context)
	} else {
		job.Model.Name, err = inference.Download(a.Context, job.Model, cfg.Data.CacheDir, a.notef)
	}
	if err != nil {
		return FlagError(err)
	}
	return a.explain(use(job))
}

// runAlone runs a job on one device, without a run directory.
func (f modelFlags) runAlone(a Console, k *kong.Context, j inferenceJob) error {
	cfg, b, err := j.config(a, k, "")
	if err != nil {
		return err
	}
	files := map[string][]byte{}
	var tally inference.Tally
	var task *record.Task
	var reportErr error // which must not cost the replies
	err = f.withModel(a, cfg, b, func(job inference.Job) error {
		job.Images, job.Videos, job.Stream = j.images, j.videos, a.Out
		job.Send = func(o inference.Output) (err error) {
			switch {
			case o.Report != "":
				_, reportErr = io.WriteString(j.output, o.Report)
			case o.Result != nil:
				files[inference.ResultFile(cfg)], task = o.Result, o.Task
			case inference.AnswersRows(cfg):
				tally.Add(o.Reply)
				_, err = j.output.Write(o.Reply)
			default:
				files[inference.RepliesFile] = append(files[inference.RepliesFile], o.Reply...)
			}
			return err
		}
		return job.RunAlone(a.Context)
	})
	if err != nil {
		return err
	}
	tally.Print(cfg.Train.Sample.Tokens, a.notef)
	return cmp.Or(j.deliver(a, func(name string) ([]byte, error) { return files[name], nil }), task.Err(), reportErr)
}

// otherKeys returns the keys outside the data section that --set accepts even on one device.
func (j inferenceJob) otherKeys() []string {
	keys := []string{autoplan.SpeculationKey}
	if j.hasCode {
		for _, key := range codeKeys {
			keys = append(keys, "train.grpo."+key)
		}
	}
	return keys
}

func setsSpeculation(assignment string) bool {
	return strings.HasPrefix(assignment, autoplan.SpeculationKey+"=")
}
