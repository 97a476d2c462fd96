package preflight

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
)

// dataReading is the result of opening the data with some settings.
type dataReading struct {
	cfg    config.Config
	volume autoplan.Volume
	err    error
}

// readData measures and checks the data, or a sample of it, if this machine can read it. It opens the data
// again only if the settings have changed, since that parses the tokenizer and packs every row.
func (r *Report) readData(ctx context.Context) *dataReading {
	ctx, found := r.findData(ctx)
	cfg := r.local
	if last := r.lastReading; last != nil && readsSameData(last.cfg, cfg) {
		return last
	}
	reading := &dataReading{cfg: cfg, volume: autoplan.AssumeVolume(cfg)}
	if found {
		reading.volume, reading.err = autoplan.ReadAndCheck(ctx, cfg)
	}
	r.lastReading = reading
	return reading
}

// readsSameData reports whether two configurations differ at most in their data types.
func readsSameData(a, b config.Config) bool {
	a.Train.Precision = b.Train.Precision
	a.Scaling.Sharding.ReduceDType = b.Scaling.Sharding.ReduceDType
	return reflect.DeepEqual(a, b)
}

// readVolume reads the data only if the prediction depends on it.
func (r *Report) readVolume(ctx context.Context) autoplan.Volume {
	t := r.local.Train
	if t.Steps > 0 && t.MaxExamplesPerStep == 0 && !imagefeed.Supports(r.source) && !t.Generates() && t.Sample.HeldOut == 0 &&
		len(t.Task.Path) == 0 && !t.Task.HeldOut && r.local.Data.Replay == 0 && !t.Drift && !r.hasLargeData() {
		return autoplan.AssumeVolume(r.local)
	}
	return r.readData(ctx).volume
}

// hasLargeData reports whether preparing the data may take a noticeable part of the job.
func (r *Report) hasLargeData() bool {
	const largeBytes = 64 << 20
	return r.upload+r.hubBytes+workload.DataBytes(r.onS3) > largeBytes
}

// findData gives r.local its data on this machine, or placeholders from which a sample is read. It reports
// whether there is any to read, and returns the context for that.
func (r *Report) findData(ctx context.Context) (_ context.Context, found bool) {
	if !r.dataSought {
		r.dataSought = true
		r.fetchData(ctx)
	}
	return sample.With(ctx, r.sampler), r.sampler != nil
}

// fetchData sets r.local and r.sampler, or neither if the data is not available.
func (r *Report) fetchData(ctx context.Context) {
	local := r.local
	sampler := fetch.NewSampler(ctx, local.Data, r.log)
	fetching, listed := sample.With(ctx, sampler), r.onS3
	if local.Train.Infers() { // its estimate needs no rows
		fetching, listed = hub.CacheOnly(fetching), nil
	}
	if sampler == nil || !r.hubListed || !workload.ListsAllData(&local, listed) ||
		fetch.Data(fetching, &local.Data, &local.Train.Task.Path, nil) != nil || !allExist(configkey.Values(&local, configkey.Datasets)) {
		return
	}
	r.local = local
	r.sampler = sampler
}

// CheckData returns the usage error with which the run would reject the rows that were
// read. A file that cannot be opened here is no error, because the run may be for another machine.
func (r *Report) CheckData(ctx context.Context) error {
	err := r.readData(ctx).err
	if ctx.Err() != nil || errors.As(err, new(*fs.PathError)) {
		return ctx.Err()
	}
	return exit.User(errors.Join(err, r.checkSchedule()))
}

// allExist reports whether paths are files, directories or globs of this machine.
func allExist(paths []string) bool {
	return !slices.ContainsFunc(expandGlobs(paths), func(path string) bool { return !hfcache.Exists(path) })
}

// expandGlobs replaces each pattern by its matches. One that has none is kept.
func expandGlobs(paths []string) (expanded []string) {
	for _, path := range paths {
		var matches []string
		if _, err := os.Stat(path); err != nil && strings.Contains(path, "**") { // as package data expands it
			matches, _ = doublestar.FilepathGlob(path, doublestar.WithFilesOnly(), doublestar.WithNoFollow(), doublestar.WithNoHidden())
		} else if err != nil {
			matches, _ = filepath.Glob(path) // the config's check rejects malformed patterns
		}
		if len(matches) == 0 {
			matches = []string{path}
		}
		expanded = append(expanded, matches...)
	}
	return expanded
}

// totalSeconds predicts the time of all optimizer steps; it is 0 if their number is unknown.
func (r *Report) totalSeconds() float64 { return float64(r.steps) * r.chosen.Prediction.Step }

func (r *Report) writeTotal(w io.Writer) {
	profile := r.problem.Hardware.Name
	if r.steps == 0 {
		fmt.Fprintf(w, "Predicted time: %s per %d steps (hardware profile %s); the number of steps depends on data that was not read\n",
			jobtime.Format(autoplan.AssumedSteps*r.chosen.Prediction.Step), autoplan.AssumedSteps, profile)
		if r.source.Dir == "" && r.cfg.Data.Tokenizer == data.TokenizerModel && !r.cfg.Data.Random() {
			fmt.Fprintln(w, "  A built-in shape has no tokenizer. To count the steps, name the real model, or set data.tokenizer and data.chat_template.")
		}
	} else {
		scope := "of training alone"
		if r.cfg.Train.Generates() {
			scope = "of their generation and training alone"
		}
		steps := text.Count(r.steps, "step")
		if r.problem.Volume().Sampled && r.cfg.Train.Steps == 0 {
			steps = "an estimated " + steps
		}
		fmt.Fprintf(w, "Predicted time: %s for %s (hardware profile %s), %s\n",
			jobtime.Format(r.totalSeconds()), steps, profile, scope)
	}
	fmt.Fprintln(w)
}
