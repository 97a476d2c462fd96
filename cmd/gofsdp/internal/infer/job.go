package infer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/rayjob"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/runner"
)

// inferenceKeys maps the flags of generate and eval to the keys of a run without training steps.
var inferenceKeys = map[string]string{
	"base": "train.lora.base_model", "quantize": "train.lora.base", "precision": "train.precision", "threads": "scaling.threads", "device": "scaling.device",
	"format": "data.format", "chat": "data.template.chat", "cache-dir": "data.cache_dir",
	"temperature": "train.sample.temperature", "top-p": "train.sample.top_p", "batch": "train.task.batch",
	"limit": "train.task.limit", "min-accuracy": "train.task.min_accuracy", "answer-marker": "train.task.answer_marker",
	"answer-pattern": "train.task.answer_pattern", "aliases": "train.task.aliases", "max-new-tokens": "train.task.max_new_tokens", "think": "train.task.think",
	"ranks": "scaling.num_workers", "nodes": "scaling.nodes", "mesh": "scaling.sharding.mesh", "strategy": "scaling.sharding.strategy",
	"environment": "train.grpo.environment_factory",
	"episode":     "train.grpo.episode",
	"held-out":    "train.task.held_out",
}

// inferenceDefaults apply to such a run unless a flag sets their key.
var inferenceDefaults = []string{"train.precision=auto", "scaling.sharding.strategy=auto", "run.failure.max_failures=3", "run.checkpoint.every=off"}

// inferenceJob is generate or eval as a configuration, and where its results go.
type inferenceJob struct {
	mode, model string
	inputs      []string     // the files of rows
	set         []string     // --set
	flags       []assignment // besides those of inferenceKeys
	hasCode     bool         // the flags name tools or rewards

	// On one device, --batch, --threads and --prompt lack the limits of their keys, so alone sets them. It is nil for ranks.
	alone          func(*train.Settings)
	images, videos []string // of a single prompt on one device

	output  io.Writer // receives replies and reports as they arrive
	result  string    // the file to print at the end, or ""
	replies string    // the path of --replies, or ""
}

// deliver prints and saves the results of a finished job.
func (j inferenceJob) deliver(a Console, read func(name string) ([]byte, error)) error {
	if j.result != "" {
		content, err := read(j.result)
		if err == nil {
			_, err = a.Out.Write(content)
		}
		if err != nil {
			return err
		}
	}
	if j.replies == "" {
		return nil
	}
	content, err := read(inference.RepliesFile)
	if err != nil {
		return err
	}
	return os.WriteFile(j.replies, content, 0o666)
}

// deliverFrom is deliver for a run directory.
func (j inferenceJob) deliverFrom(a Console, dir string) error {
	return j.deliver(a, func(name string) ([]byte, error) {
		return store.ReadFile(context.WithoutCancel(a.Context), store.Join(dir, name))
	})
}

// assignment is the KEY=VALUE that a flag sets.
type assignment struct{ flag, text string }

// listAssignment sets a key to a list whose items may contain commas.
func listAssignment(flag, key string, items []string) assignment {
	list, _ := json.Marshal(items) // strings always encode
	return assignment{flag, key + "=" + string(list)}
}

// config returns the run's configuration. cluster is the file of --cluster, or "".
func (j inferenceJob) config(a Console, k *kong.Context, cluster string) (*config.Config, *config.Binding, error) {
	var cfg config.Config
	b := config.Bind(&cfg)
	if cluster != "" {
		b.ReplaceFile(cluster, config.Cluster...)
	}
	for _, s := range inferenceDefaults {
		if key, _, _ := strings.Cut(s, "="); b.Sources()[key] == (config.Source{}) {
			b.SetBy("default", s)
		}
	}
	sections := config.Cluster
	if j.alone != nil {
		sections = nil
		j.alone(&cfg.Train)
	}
	if err := setKeys(b, j.set, j.otherKeys(), sections...); err != nil {
		return nil, nil, err
	}
	if err := inputs.CheckEscapes(cfg, a.notef); err != nil {
		return nil, nil, err
	}
	flags := []assignment{{"model", "model=" + j.model}, {"command", "train.inference=" + j.mode}, {"command", "train.weights=load"}}
	for _, p := range k.Path {
		f := p.Flag
		if f == nil || inferenceKeys[f.Name] == "" || j.alone != nil && (f.Name == "batch" || f.Name == "threads") {
			continue
		}
		// Those leave the choice to the model's training.
		if value := fmt.Sprint(reflect.Indirect(f.Target)); value != "" && !(f.IsBool() && value == "false") {
			flags = append(flags, assignment{"--" + f.Name, inferenceKeys[f.Name] + "=" + value})
		}
	}
	if j.inputs != nil {
		flags = append(flags, listAssignment("input", "data.path", j.inputs))
	}
	for _, x := range slices.Concat(flags, j.flags) {
		b.SetBy(x.flag, x.text)
	}
	err := b.Check()
	if joined, ok := err.(interface{ Unwrap() []error }); ok && j.inputs == nil { // a conversation has neither rows nor a prompt
		err = errors.Join(slices.DeleteFunc(joined.Unwrap(), func(err error) bool { return err.(*config.Mistake).Key == "data.path" })...)
	}
	return &cfg, b, exit.User(err)
}

// rankFlags spread generate and eval over the devices of this machine.
type rankFlags struct {
	Ranks    *int    `placeholder:"N" help:"Spread the model and the rows over this many processes, one per GPU. --set then also takes the keys of scaling and run."`
	Strategy *string `placeholder:"NAME" help:"With --ranks: the sharding strategy, such as no_shard, pipeline or full_shard; by default the fastest that fits."`
}

func (f rankFlags) check() error {
	if f.Strategy != nil && f.Ranks == nil {
		return errors.New("--strategy needs --ranks")
	}
	return nil
}

// run runs a job on this machine. Its run directory is temporary unless run.storage_path is set.
func (rankFlags) run(a Console, k *kong.Context, j inferenceJob) (err error) {
	signal.Ignore(syscall.SIGPIPE) // a closed pipe is then a write error, which stops the ranks
	a.Context = exit.HandleHangup(a.Context)
	cfg, b, err := j.config(a, k, "")
	if err != nil {
		return err
	}
	if b.Sources()["run.storage_path"] == (config.Source{}) {
		temp, tempErr := os.MkdirTemp("", "gofsdp-")
		if tempErr != nil {
			return exit.User(fmt.Errorf("%w; set TMPDIR to a writable directory", tempErr))
		}
		b.SetBy("default", "run.storage_path="+temp)
		defer func() {
			if code := exit.Code(a.Context, err); code != exit.Hung && code != exit.Lost { // those leave logs that explain them
				os.RemoveAll(temp)
			}
		}()
	}
	result, err := runner.Train(a.Context, *cfg, runner.Options{Name: j.mode, Binding: b, Stdout: a.Err, Stderr: a.Err, Output: j.output})
	if exit.Code(a.Context, err) == exit.Usage {
		return a.InputError(err)
	}
	if result.Record != nil && !result.Record.Resumable {
		return errors.Join(err, j.deliverFrom(a, result.Dir))
	}
	return err
}

// deploy takes a job from its creation to its results. The RayJob is named after the command and its first input.
func (j inferenceJob) deploy(a Console, k *kong.Context, command string, d Deployment) (err error) {
	r, input := d.Request, "prompt"
	if r.Config, r.Binding, err = j.config(a, k, d.Cluster); err != nil {
		return err
	}
	if j.inputs != nil {
		input = path.Base(j.inputs[0])
	} else if j.mode == train.InferDrift {
		input = j.mode
	}
	r.Render.Name = cmp.Or(r.Render.Name, workload.JobName(command+"-"+input))
	r.Deliver = func(dir string) error { return j.deliverFrom(a, dir) }
	if d.DryRun {
		return a.explain(rayjob.Preview(a.Context, r, a.Out, a.Err))
	}
	return a.explain(rayjob.Run(a.Context, r, j.output, a.Err))
}

// Deployment has the flags of a RayJob.
type Deployment struct {
	Request rayjob.Request // without its config
	Cluster string         // the file of --cluster
	DryRun  bool
}

// Deploy runs deploy generate. tokens is the flag, or nil.
func (c *GenerateFlags) Deploy(a Console, k *kong.Context, tokens *int, d Deployment) error {
	if err := c.check(tokens, true); err != nil {
		return exit.User(err)
	}
	j, err := c.job(a, tokens, false)
	if err != nil {
		return err
	}
	if c.Input == nil {
		j.output = a.Err // standard output has only the reply
	}
	return j.deploy(a, k, "generate", d)
}

// Deploy runs deploy eval.
func (c *EvalFlags) Deploy(a Console, k *kong.Context, d Deployment) error {
	if err := c.check(false); err != nil {
		return exit.User(err)
	}
	return c.job(a).deploy(a, k, "eval", d)
}
