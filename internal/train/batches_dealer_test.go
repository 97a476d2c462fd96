package train

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// rowReporter notes the filled rows that an engine has trained on in each step.
type rowReporter struct {
	seen
	engine *fsdp.Engine
	total  int64
	rows   []int64
}

func (r *rowReporter) Step(s record.StepReport) error {
	filled := r.engine.TrainedRows().Filled
	r.rows = append(r.rows, filled-r.total)
	r.total = filled
	return r.seen.Step(s)
}

// trainAndCountRows returns a run's steps, and the busiest rank's rows over the mean rank's.
func trainAndCountRows(t *testing.T, w Work, ranks int, strategy fsdp.Strategy) (steps []record.StepReport, imbalance float64) {
	reporters := make([]rowReporter, ranks)
	noError(t, errors.Join(onRanks(w, ranks, sharded(strategy), func(ctx context.Context, _ func(), r *Run) error {
		reporters[r.Plan.Rank].engine = r.Engine
		_, err := r.Train(ctx, &reporters[r.Plan.Rank])
		return err
	})...))
	var busiest, all float64
	for step := range reporters[0].rows {
		var rows []float64
		for rank := range reporters {
			rows = append(rows, float64(reporters[rank].rows[step]))
		}
		busiest += slices.Max(rows)
		all += total(rows)
	}
	return reporters[0].steps, busiest * float64(ranks) / all
}

func TestDealtStepsAreBalancedAndMatchOneRank(t *testing.T) {
	testtier.Long(t)
	for objective, row := range map[string]string{
		"sft": `{"prompt":"the red %d","completion":"a%s"}`,
		"dpo": `{"prompt":"the red %d","chosen":"a%s","rejected":"the"}`,
	} {
		w := pairWork(t)
		if objective != objectiveDPO {
			w.Train.Objective = objective
			w.Train.DPO = DPO{}
		}
		var rows strings.Builder
		for i := range 48 {
			fmt.Fprintf(&rows, row+"\n", i, strings.Repeat("z", i*i*i/6000))
		}
		noError(t, os.WriteFile(w.Data.Path[0], []byte(rows.String()), 0o666))
		w.Data.Validation = nil
		w.Data.Holdout = 0
		w.Data.SharePrefixes = true
		w.Train.Steps = 6
		w.Train.Batch = 3 // so one of two ranks would get twice the examples
		w.Train.MaxExamplesPerStep = 9
		want, _ := trainAndCountRows(t, w, 1, fsdp.NoShard)
		for _, strategy := range []fsdp.Strategy{fsdp.FullShard, fsdp.Pipeline} {
			got, imbalance := trainAndCountRows(t, w, 2, strategy)
			if imbalance > 1.1 {
				t.Errorf("%s, %s: the busiest rank has %.2f times the mean rows", objective, strategy, imbalance)
			}
			if r := got[0].Rewards; r.Chosen != 0 || r.Rejected != 0 {
				t.Errorf("%s: the initial weights have the rewards %+v", strategy, r)
			}
			for i, step := range got {
				if step.Tokens != want[i].Tokens || off(step.Loss, want[i].Loss) > 1e-5 || off(step.Norm, want[i].Norm) > 1e-4 {
					t.Errorf("%s, %s: got %+v, and on one rank %+v", objective, strategy, step, want[i])
				}
			}
		}
	}
}

// A step has one group, so all rows of the second rank were sampled by the first.
func TestGRPODealsCompletionsWithImagesAndOldLogProbs(t *testing.T) {
	testtier.Long(t)
	text := grpoWork(t)
	text.Train.GRPO.PromptsPerStep = 1
	text.Train.GRPO.NumGenerations = 12
	text.Train.GRPO.UpdatesPerRollout = 3
	images := imageWork(t, imagePrompts)
	images.Train = text.Train
	images.Data.Validation = nil
	images.Data.Holdout = 0
	for name, w := range map[string]Work{"text": text, "images": images} {
		want, _ := trainAndCountRows(t, w, 1, fsdp.NoShard)
		got, imbalance := trainAndCountRows(t, w, 2, fsdp.ShardOptimizer)
		if !(imbalance < 1.25) {
			t.Errorf("%s: the busiest rank has %.2f times the mean rows", name, imbalance)
		}
		for i, step := range got {
			if math.Abs(step.Loss-want[i].Loss) > 1e-5 || off(step.Norm, want[i].Norm) > 1e-4 {
				t.Errorf("%s: got %+v, and on one rank %+v", name, step, want[i])
			}
		}
	}
}

func TestTrainedFLOPsCountRowsTargetsAndContext(t *testing.T) {
	e := open(t, work(t)).Engine
	o := e.Plan.Options
	const rows, targets = 9, 3
	b := newBatch(o.Seqs, o.SeqLen)
	for seq := range o.Seqs {
		b.pack(seq).Pad(0, 0)
	}
	for i := range int32(rows) {
		b.Start[i] = 0
		b.Pos[i] = i
	}
	clear(b.Targets[rows-targets : rows])
	noError(t, e.MicroBatch(b.Batch, 1, true))
	o.SeqLen = rows - 1 // twice the mean number of earlier rows
	if got, want := e.TrainedFLOPs(), o.ModelFLOPs(rows, targets); off(got, want) > 1e-12 {
		t.Errorf("got %g FLOPs, want %g", got, want)
	}
}
