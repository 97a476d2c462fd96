package train

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func inferenceOnCPU(t *testing.T, model string) Inference {
	dev, err := cpu.New(cpu.Options{Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Close() })
	return Inference{Model: model, Precision: "f32", Device: dev}
}

func TestMultipleChoiceWithDeepPrefixesOnRecurrentModel(t *testing.T) {
	var rows []byte
	for i := range 24 {
		rows = fmt.Appendf(rows, `{"prompt": "%s%c", "completion": "a", "choices": ["a", "b", "c", "d"]}`+"\n", strings.Repeat("A.", i), 'C'+i)
	}
	w, path := work(t), filepath.Join(t.TempDir(), "rows.jsonl")
	if err := errors.Join(hubmodel.Write(w.Model, 2), os.WriteFile(path, rows, 0o666)); err != nil {
		t.Fatal(err)
	}
	w.Data = data.Settings{Path: []string{path}, SequenceLength: 256, Tokenizer: data.TokenizerModel, CacheDir: w.Data.CacheDir}
	w.Train.Batch = 2
	w.Train.MicroBatch = 1
	w.Train.Task = task.Settings{Path: []string{path}}
	w.Data.Allow = []string{data.AllowLeakedRows}
	inRun := func(ranks int, share bool) *record.Task {
		w.Data.SharePrefixes = share
		results := make([]*record.Task, ranks)
		errs := onRanks(w, ranks, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) (err error) {
			results[r.Plan.Rank], err = r.EvaluateTask(ctx, nil)
			return err
		})
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		return results[0]
	}
	want := inRun(1, false)
	rounding := cmpopts.EquateApprox(1e-4, 0)
	if diff := cmp.Diff(want, inRun(2, true), rounding); diff != "" {
		t.Errorf("train.task (-unshared +shared):\n%s", diff)
	}
	got, err := inferenceOnCPU(t, w.Model).Task(t.Context(), w.Train.Task, w.Data, nil)
	if diff := cmp.Diff(want, got, rounding); err != nil || diff != "" {
		t.Errorf("eval: %v (-unshared +shared):\n%s", err, diff)
	}
}
