package train

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/samplelimit"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestHeldOutTaskFitsTimeLimit(t *testing.T) {
	testtier.Long(t)
	w, rows := work(t), ""
	for i := range 60 {
		rows += fmt.Sprintf(`{"prompt":"n%d","completion":"y"}`+"\n", i)
	}
	var paths []string
	for _, name := range []string{"a.jsonl", "b.jsonl"} {
		paths = append(paths, filepath.Join(t.TempDir(), name))
		if err := os.WriteFile(paths[len(paths)-1], []byte(rows), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	w.Data.Path = paths[:1]
	w.Data.Validation = paths[1:]
	w.Data.Allow = []string{data.AllowLeakedRows}
	w.Data.Format = ""
	w.Data.VocabSize = 257
	for name, c := range map[string]struct {
		task          task.Settings
		samples, want int
	}{
		"two rounds":     {task.Settings{Before: true}, 0, 28},
		"one round":      {task.Settings{}, 0, 56},
		"beside samples": {task.Settings{Before: true}, 1, samplelimit.MinTaskRows}, // the time suffices for 14
		"limit":          {task.Settings{Limit: 19}, 0, 19},
		"threshold":      {task.Settings{MinAccuracy: 0.1}, 0, 60},
		"own task":       {task.Settings{Path: paths[1:]}, 0, 60},
	} {
		c.task.HeldOut, c.task.Batch = true, 4
		w.Train.Task, w.Train.Sample.HeldOut = c.task, c.samples
		var saved [2]*Resume
		for _, secondsPerRow := range []float64{2.1, 0} { // the resumed attempt would have time for all
			errs := onRanks(w, 2, fsdp.Sharding{Strategy: string(fsdp.FullShard)}, func(ctx context.Context, _ func(), r *Run) error {
				rank := r.Plan.Rank
				r.Resume = saved[rank]
				cost := func(prompts, _, _ int) float64 { return secondsPerRow * float64(prompts*(1+rank)) }
				if err := errors.Join(r.LimitTask(ctx, 0, cost, nil), r.EvaluateTaskBefore(ctx, nil)); err != nil {
					return err
				}
				saved[rank] = &Resume{TaskBefore: r.TaskBefore()}
				result, err := r.EvaluateTask(ctx, nil)
				if err == nil && (result.Examples != c.want || (result.Before != nil) != c.task.Before) {
					t.Errorf("%s, %v s per row: got %+v, want %d examples", name, secondsPerRow, result, c.want)
				}
				return err
			})
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestSlowdownCorrectsOnlyOptimisticPredictions(t *testing.T) {
	w := work(t)
	w.Train.Sample.HeldOut = 1
	r := open(t, w)
	for pass, slower := range map[float64]bool{1e-15: true, 1e6: false} {
		got, err := measureSlowdown(t.Context(), r.Engine, func(_, _, tokens int) float64 { return pass * float64(tokens) })
		if err != nil || got < 1 || (got > 1) != slower {
			t.Errorf("with a predicted pass of %g s: got %g, %v", pass, got, err)
		}
	}
}
