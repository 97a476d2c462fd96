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

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// taskWork trains on seven prompts of different lengths. Its task has the same
// rows, of which the last expects an answer that training contradicts.
func taskWork(t *testing.T, extraColumns string) Work {
	var rows string
	for i, prompt := range []string{"a", "bb", "c d e f g h i", "j k", "l", "m n o p q", "z z"} {
		answer := []string{"red", "deep blue"}[i%2]
		rows += fmt.Sprintf(`{"prompt": %q, "completion": " %s"%s}`+"\n", prompt, answer, extraColumns)
	}
	write := func(content string) []string {
		path := filepath.Join(t.TempDir(), "rows.jsonl")
		if err := os.WriteFile(path, []byte(content), 0o666); err != nil {
			t.Fatal(err)
		}
		return []string{path}
	}
	w := work(t)
	w.Data.Path = write(strings.Repeat(rows, 8))
	w.Data.Allow = []string{data.AllowLeakedRows}
	w.Data.Format = data.FormatAuto
	w.Data.Holdout = 0
	w.Data.SequenceLength = 32
	w.Data.VocabSize = 260
	w.Train.Steps, w.Train.Batch = 240, 6
	w.Train.Task = task.Settings{
		Path:   write(strings.Replace(rows, `z", "completion": " red`, `z", "completion": " deep blue`, 1)),
		Before: true,
	}
	return w
}

type silentReporter struct{}

func (silentReporter) Step(record.StepReport) error    { return nil }
func (silentReporter) Evaluated(int, Evaluation) error { return nil }

func trainWithTask(t *testing.T, w Work, ranks, batch int) []*record.Task {
	t.Helper()
	w.Train.Task.Batch = batch
	results := make([]*record.Task, ranks)
	errs := onRanks(w, ranks, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) (err error) {
		if err := r.EvaluateTaskBefore(ctx, nil); err != nil {
			return err
		}
		if _, err := r.Train(ctx, silentReporter{}); err != nil {
			return err
		}
		results[r.Plan.Rank], err = r.EvaluateTask(ctx, nil)
		return err
	})
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return results
}

func TestTaskResultIsIndependentOfRanksAndBatch(t *testing.T) {
	testtier.Long(t)
	const choices = `, "choices": ["x", "deep blue", "red"]`
	for name, columns := range map[string]string{"exact_match": "", "multiple_choice": choices, "multiple_choice shared": choices} {
		t.Run(name, func(t *testing.T) {
			metric, shared := strings.CutSuffix(name, " shared")
			w := taskWork(t, columns)
			w.Data.SharePrefixes = shared
			want := trainWithTask(t, w, 1, 1)[0]
			if want.Metric != metric || want.Before.Correct != 0 || want.Score.Correct != 6 || want.Change.Improved != 6 ||
				want.MajorityBaseline != 4.0/7 || want.Score.Wrong[0].Got != "red" {
				t.Fatalf("result %+v with %d correct before; want 0 before and 6 after", want, want.Before.Correct)
			}
			// Seven examples leave two of the three ranks idle in the last round. The weights differ by rounding.
			for rank, got := range trainWithTask(t, w, 3, 2) {
				if diff := cmp.Diff(want, got, cmpopts.EquateApprox(0, 0.01)); diff != "" {
					t.Errorf("rank %d differs from the single rank:\n%s", rank, diff)
				}
			}
		})
	}
}

func TestTaskCancellationReachesAllRanks(t *testing.T) {
	errs := onRanks(taskWork(t, ""), 3, sharded(fsdp.FullShard), func(ctx context.Context, cancel func(), r *Run) error {
		if r.Plan.Rank == 1 {
			cancel()
		}
		if _, err := r.EvaluateTask(ctx, nil); !errors.Is(err, context.Canceled) {
			return fmt.Errorf("rank %d: error %v, want context.Canceled", r.Plan.Rank, err)
		}
		return nil
	})
	if err := errors.Join(errs...); err != nil {
		t.Error(err)
	}
}

func TestTaskMustBeIdenticalOnAllRanks(t *testing.T) {
	errs := onRanks(taskWork(t, ""), 3, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
		r.Work.Train.Task.Limit = 7 - r.Plan.Rank/2
		var err error
		if r.task, err = r.Work.loadTask(ctx, r.Data, r.Plan.Model.Vocab, "", t.Logf); err != nil {
			return err
		}
		if _, err := r.EvaluateTask(ctx, nil); err == nil || !strings.Contains(err.Error(), "differ between ranks") {
			return fmt.Errorf("rank %d: error %v, want a mismatch", r.Plan.Rank, err)
		}
		return nil
	})
	if err := errors.Join(errs...); err != nil {
		t.Error(err)
	}
}
