package snapshot

import (
	"cmp"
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

	"github.com/gofsdp/gofsdp/internal/text"
)

const prefix = "checkpoint_"

// Name returns the directory name of a step's checkpoint.
func Name(step int) string { return fmt.Sprintf("%s%06d", prefix, step) }

// StagingName returns the directory in which an attempt's ranks write a checkpoint.
// It includes the attempt, so a rank that outlives its attempt cannot damage the next.
func StagingName(step, attempt int) string { return fmt.Sprintf(".%s.partial-%d", Name(step), attempt) }

// List returns the checkpoint directories of a run, newest first.
func List(run string) (dirs []string, err error) {
	entries, err := os.ReadDir(run)
	var steps []int
	for _, e := range entries {
		if step, _ := strconv.Atoi(strings.TrimPrefix(e.Name(), prefix)); e.Name() == Name(step) {
			steps = append(steps, step)
		}
	}
	slices.Sort(steps)
	for _, step := range slices.Backward(steps) {
		dirs = append(dirs, filepath.Join(run, Name(step)))
	}
	return dirs, err
}

// Find returns path if it is a checkpoint, and otherwise the checkpoints of the run at
// path, newest first. Finding none is an error.
func Find(path string) ([]string, error) {
	if _, err := os.Stat(filepath.Join(path, ManifestFile)); err == nil {
		return []string{path}, nil
	}
	dirs, err := List(path)
	if err == nil && len(dirs) == 0 {
		err = fmt.Errorf("%s has neither a %s nor %sNNNNNN directories; name a checkpoint or a run that saved one", path, ManifestFile, prefix)
	}
	return dirs, err
}

// Prune deletes all but the keep newest checkpoints of a run. With a metric it keeps
// the keep best instead, and also the newest, which recovery needs.
func Prune(run string, keep int, metric string, maximize bool) error {
	dirs, err := List(run)
	if err != nil || keep == 0 || len(dirs) <= keep {
		return err
	}
	newest, cost := dirs[0], map[string]float64{}
	for _, dir := range dirs {
		cost[dir] = math.Inf(1)
		if m, err := Load(dir); err == nil {
			if v, ok := m.Metrics[metric]; ok && maximize {
				cost[dir] = -v
			} else if ok {
				cost[dir] = v
			}
		}
	}
	slices.SortStableFunc(dirs, func(a, b string) int { return cmp.Compare(cost[a], cost[b]) })
	for _, dir := range dirs[keep:] {
		if dir != newest { // renamed first, so that a crash leaves no half-deleted checkpoint
			trash := filepath.Join(run, "."+filepath.Base(dir)+".partial-deleted")
			err = errors.Join(err, os.Rename(dir, trash), os.RemoveAll(trash))
		}
	}
	return err
}

// String summarizes a checkpoint in one line.
func (m *Manifest) String() string {
	s := fmt.Sprintf("step %d  %s  %s", m.Step, m.Created.Format(time.DateTime), text.Bytes(m.Bytes()))
	for _, name := range slices.Sorted(maps.Keys(m.Metrics)) {
		s += fmt.Sprintf("  %s %.4f", name, m.Metrics[name])
	}
	return s
}
