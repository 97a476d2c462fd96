package planreport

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

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/jobtime"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/hub"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/training/imagefeed"
)

// maxCountedBytes bounds the data that is tokenized to count the steps, which keeps planning quick.
const maxCountedBytes = 256 << 20

// dataReading is the result of opening the data with some settings.
type dataReading struct {
	cfg    config.Config
	volume autoplan.Volume
	err    error
}

// readData measures and checks data that is small, and local or in the Hub cache. It opens the data
// again only if the settings have changed, since that parses the tokenizer and every row.
func (r *Report) readData(ctx context.Context) *dataReading {
	cfg := r.local
	if last := r.lastReading; last != nil && readsSameData(last.cfg, cfg) {
		return last
	}
	reading := &dataReading{cfg: cfg, volume: autoplan.AssumeVolume(cfg)}
	if findData(ctx, &cfg) {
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
	if t.Steps > 0 && !imagefeed.Supports(r.source) && !t.Generates() && t.Sample.HeldOut == 0 &&
		len(t.Task.Path) == 0 && !t.Task.HeldOut && r.local.Data.Replay == 0 && !t.Drift {
		return autoplan.AssumeVolume(r.local)
	}
	return r.readData(ctx).volume
}

// findData replaces the Hub datasets of cfg by their cached files, and reports whether all data is then small and local.
func findData(ctx context.Context, cfg *config.Config) bool {
	return !slices.ContainsFunc(configkey.Values(cfg, configkey.Data), store.IsURI) &&
		fetch.Data(hub.CacheOnly(ctx), &cfg.Data, &cfg.Train.Task.Path, func(string, ...any) {}) == nil &&
		smallAndLocal(configkey.Values(cfg, configkey.Datasets))
}

// CheckData returns the usage error with which the run would reject its data, if that is small and
// local. A file that cannot be opened here is no error, because the run may be for another machine.
func (r *Report) CheckData(ctx context.Context) error {
	err := r.readData(ctx).err
	if ctx.Err() != nil || errors.As(err, new(*fs.PathError)) {
		return ctx.Err()
	}
	return exit.User(err)
}

// smallAndLocal reports whether paths are files, directories or globs of at most maxCountedBytes in total.
func smallAndLocal(paths []string) bool {
	var total int64
	for _, path := range expandGlobs(paths) {
		err := filepath.WalkDir(path, func(name string, _ fs.DirEntry, _ error) error {
			info, err := os.Stat(name)
			if err != nil {
				return err
			}
			if total += info.Size(); total > maxCountedBytes {
				return fs.SkipAll
			}
			return nil
		})
		if err != nil {
			return false
		}
	}
	return total <= maxCountedBytes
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
	if r.Err() != nil {
		return
	}
	profile := r.problem.Hardware.Name
	if r.steps == 0 {
		fmt.Fprintf(w, "Predicted time: %s per %d steps (hardware profile %s); the number of steps depends on data that was not read\n",
			jobtime.Format(autoplan.AssumedSteps*r.chosen.Prediction.Step), autoplan.AssumedSteps, profile)
	} else {
		scope := "of training alone"
		if r.cfg.Train.Generates() {
			scope = "of their generation and training alone"
		}
		fmt.Fprintf(w, "Predicted time: %s for %s (hardware profile %s), %s\n",
			jobtime.Format(r.totalSeconds()), text.Count(r.steps, "step"), profile, scope)
	}
	fmt.Fprintln(w)
	r.job().Estimate().Write(w)
}
