package train

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// generatedText is all that a run generates or scores.
type generatedText struct {
	Task    *record.Task
	Samples []record.HeldOutSample
	Prompt  []byte
}

// sharedPromptWork has a task of 19 rows with a common prefix, and nine blocks whose random weights
// are large enough for the replies to depend on it.
func sharedPromptWork(t *testing.T, extraColumns string) Work {
	var rows []byte
	for i := range 19 {
		rows = fmt.Appendf(rows, `{"prompt": "Which color has %d?", "completion": " %s"%s}`+"\n", i*i, []string{"red", "blue"}[i%2], extraColumns)
	}
	w := work(t)
	path := filepath.Join(t.TempDir(), "rows.jsonl")
	deep := shape
	deep.Layers, deep.InitStd = 9, 0.2
	err := errors.Join(os.WriteFile(path, rows, 0o666), os.WriteFile(filepath.Join(w.Model, "config.json"), deep.JSON(), 0o666))
	if err != nil {
		t.Fatal(err)
	}
	w.Data.Path = []string{path}
	w.Data.Format = data.FormatAuto
	w.Data.Holdout = 0.3
	w.Data.Allow = []string{data.AllowLeakedRows}
	w.Data.SequenceLength = 32
	w.Data.VocabSize = 260
	w.Train.Task, w.Train.Sample = task.Settings{Path: []string{path}, Batch: 2}, Sample{HeldOut: 3, Tokens: 4, Temperature: 0.8}
	return w
}

func generateInPipeline(t *testing.T, w Work, ranks int) []generatedText {
	t.Helper()
	all := make([]generatedText, ranks)
	w.Train.Batch, w.Train.MicroBatch = ranks, 1
	errs := onRanks(w, ranks, sharded(fsdp.Pipeline), func(ctx context.Context, _ func(), r *Run) (err error) {
		got := &all[r.Plan.Rank]
		if got.Task, err = r.EvaluateTask(ctx, nil); err != nil {
			return err
		}
		if got.Samples, err = r.SampleAfter(ctx, nil); err != nil {
			return err
		}
		return r.Generate(ctx, "Which", func(piece []byte) { got.Prompt = append(got.Prompt, piece...) })
	})
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return all
}

func TestPipelineTasksAndSamplesMatchSingleRank(t *testing.T) {
	testtier.Long(t)
	for metric, columns := range map[string]string{"exact_match": "", "multiple_choice": `, "choices": ["gray", "blue", "red"]`} {
		t.Run(metric, func(t *testing.T) {
			w := sharedPromptWork(t, columns)
			w.Data.SharePrefixes = true
			want := generateInPipeline(t, w, 1)[0]
			if want.Task.Metric != metric || len(want.Task.Score.Wrong) == 0 || len(want.Samples) != 3 || len(want.Prompt) == 0 {
				t.Fatalf("one rank has too little text to compare: %+v", want)
			}
			for _, ranks := range []int{2, 3, 8} {
				for rank, got := range generateInPipeline(t, w, ranks) {
					if diff := cmp.Diff(want, got, cmpopts.EquateApprox(1e-4, 0)); diff != "" {
						t.Fatalf("rank %d of %d differs from the single rank:\n%s", rank, ranks, diff)
					}
				}
			}
		})
	}
}
