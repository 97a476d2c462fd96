// Package cluster implements gofsdp bench cluster. [Run] submits one Ray job,
// the driver, which runs each part of the benchmark on the workers through package
// launcher. Results return to the client in the job's log.
package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/bench/peers"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/model"
)

// Options are the client's settings.
type Options struct {
	Spec
	Address, Binary string
	Env             []string // NAME=value
	Dir             string   // receives the result files
}

const (
	// stopGrace is short because a benchmark has nothing to save.
	stopGrace   = "RAY_JOB_STOP_WAIT_TIME_S=20"
	stopTimeout = 2 * time.Minute
)

// Run benchmarks a cluster, prints the results and saves them. Canceling ctx stops the
// jobs and reports the parts that have finished.
func Run(ctx context.Context, o Options, out io.Writer) error {
	files, err := o.files(ctx)
	if err != nil {
		return exit.User(err)
	}
	client, err := submit.Connect(o.Address)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(o.Dir, 0o777); err != nil {
		return exit.User(fmt.Errorf("--out: %w", err))
	}
	cfg, _, _ := o.load() // files has validated it
	target := &bundle.Target{GPUs: submit.UsesGPUs(ctx, client, cfg)}
	job, err := submit.Command(ctx, client, roleArgs("driver"),
		bundle.Options{Binary: o.Binary, Target: target, Files: files}, append([]string{stopGrace}, o.Env...), out)
	if err != nil {
		return err
	}
	log := &logFilter{out: out}
	err = job.FollowOrStop(ctx, log, stopTimeout)
	if log.results == nil {
		return err
	}
	log.results.print(out)
	return cmp.Or(log.results.save(o.Dir, out), err, log.results.err())
}

// files validates the spec and returns the files to upload.
func (s Spec) files(ctx context.Context) (map[string][]byte, error) {
	cfg, _, err := s.load()
	if err != nil {
		return nil, err
	}
	name, err := fetch.ModelWithBase(ctx, cfg.Model, cfg.Train.LoRA.BaseModel, cfg.Data.CacheDir, hub.Options{})
	if err != nil {
		return nil, err
	}
	source, err := model.Resolve(name)
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{path.Join(modelDir, "config.json"): source.Config.JSON()}
	if files[specFile], err = json.Marshal(s); err != nil {
		return nil, err
	}
	return files, fs.WalkDir(peers.Scripts, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files[path.Join(peersDir, name)], err = peers.Scripts.ReadFile(name)
		}
		return err
	})
}

// resultsPrefix starts a log line that holds all results so far, as JSON.
const resultsPrefix = "bench cluster results: "

// logFilter takes the results out of the driver's log. Each write must hold whole lines.
type logFilter struct {
	out     io.Writer
	results *results
}

func (f *logFilter) Write(p []byte) (int, error) {
	for line := range strings.Lines(string(p)) {
		var r results
		if data, ok := strings.CutPrefix(line, resultsPrefix); ok && json.Unmarshal([]byte(data), &r) == nil {
			f.results = &r
		} else if _, err := io.WriteString(f.out, line); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}
