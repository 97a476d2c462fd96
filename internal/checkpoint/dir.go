package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const prefix = "checkpoint_"

// Name returns the directory name of a step's checkpoint.
func Name(step int) string { return fmt.Sprintf("%s%06d", prefix, step) }

// StagingName returns the directory in which an attempt's ranks write a checkpoint.
// It includes the attempt, so a rank that outlives its attempt cannot damage the next.
func StagingName(step, attempt int) string { return fmt.Sprintf(".%s.partial-%d", Name(step), attempt) }

// List returns the checkpoint directories of a run, newest first.
func List(ctx context.Context, run string) ([]string, error) {
	dirs, err := scan(ctx, run, func(_ int, committed bool) bool { return committed })
	slices.Reverse(dirs)
	return dirs, err
}

// Incomplete returns the directories that failed saves before a step left in a run on S3.
func Incomplete(ctx context.Context, run string, before int) ([]string, error) {
	return scan(ctx, run, func(step int, committed bool) bool { return !committed && step < before })
}

// scan returns the checkpoint directories that match, oldest first.
//
// A local one gets its name when it is committed. S3 cannot rename a directory, so ranks create
// their files under the final name, without overwriting any, and the manifest commits them.
func scan(ctx context.Context, run string, match func(step int, committed bool) bool) (dirs []string, _ error) {
	list := store.ReadDir
	if store.IsURI(run) {
		list = store.List
	}
	entries, err := list(ctx, run)
	committed := map[int]bool{}
	for _, e := range entries {
		dir, file, _ := strings.Cut(e.Name, "/")
		if step, _ := strconv.Atoi(strings.TrimPrefix(dir, prefix)); dir == Name(step) {
			committed[step] = committed[step] || file == ManifestFile || !store.IsURI(run)
		}
	}
	for _, step := range slices.Sorted(maps.Keys(committed)) {
		if match(step, committed[step]) {
			dirs = append(dirs, store.Join(run, Name(step)))
		}
	}
	return dirs, err
}

// Find returns path if it is a checkpoint, and otherwise the checkpoints of the run at
// path, newest first. Finding none is an error.
func Find(ctx context.Context, path string) ([]string, error) {
	if _, err := store.ReadFile(ctx, store.Join(path, ManifestFile)); err == nil {
		return []string{path}, nil
	} else if store.IsRequestError(err) {
		return nil, err
	}
	dirs, err := List(ctx, path)
	if err == nil && len(dirs) == 0 {
		err = fmt.Errorf("%s has neither a %s nor %sNNNNNN directories; name a checkpoint or a run that saved one", path, ManifestFile, prefix)
	}
	return dirs, err
}

// Prune deletes all but the keep newest checkpoints of a run. With a metric it keeps
// the keep best instead, and also the newest, which recovery needs. A checkpoint from before
// the run's rewards changed has no comparable score.
func Prune(ctx context.Context, run string, keep int, metric string, maximize bool) error {
	dirs, err := List(ctx, run)
	if err != nil || keep == 0 || len(dirs) <= keep {
		return err
	}
	newest, cost := dirs[0], map[string]float64{}
	rewardsChanged := -1 // the step
	for _, dir := range dirs {
		cost[dir] = math.Inf(1)
		if m, err := Load(ctx, dir); store.IsRequestError(err) {
			return err // this one may be the best
		} else if err == nil && m.Step > rewardsChanged {
			if before := m.GRPO.Before; before != nil {
				rewardsChanged = max(rewardsChanged, before.Step)
			}
			if v, ok := m.Metrics[metric]; ok && maximize {
				cost[dir] = -v
			} else if ok {
				cost[dir] = v
			}
		}
	}
	slices.SortStableFunc(dirs, func(a, b string) int { return cmp.Compare(cost[a], cost[b]) })
	for _, dir := range dirs[keep:] {
		if dir != newest {
			err = errors.Join(err, Remove(ctx, dir))
		}
	}
	return err
}

// Remove deletes a checkpoint. A crash leaves it either intact or unlisted.
func Remove(ctx context.Context, dir string) error {
	if store.IsURI(dir) {
		return store.DeleteDir(ctx, dir, ManifestFile)
	}
	trash := filepath.Join(filepath.Dir(dir), "."+filepath.Base(dir)+".partial-deleted")
	return errors.Join(os.Rename(dir, trash), os.RemoveAll(trash))
}

// String summarizes a checkpoint in one line.
func (m *Manifest) String() string {
	s := fmt.Sprintf("step %d  %s  %s", m.Step, m.Created.Format(time.DateTime), text.Bytes(m.Bytes()))
	for _, name := range slices.Sorted(maps.Keys(m.Metrics)) {
		if m.GRPO.Rewards == nil {
			s += fmt.Sprintf("  %s %.4f", name, m.Metrics[name])
		} else if name == "eval_loss" {
			s += fmt.Sprintf("  eval_reward %.4f", 0-m.Metrics[name])
		}
	}
	return s
}
