package train

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestBestStepComparesPromptsThatBothScored(t *testing.T) {
	none := math.NaN()
	for name, c := range map[string]struct {
		first, second       lossList
		best, stale, chosen int
	}{
		"only solved prompts first": {lossList{-1, -1, none, none}, lossList{-1, -1, -1, 0}, 2, 0, 2},
		"only solved prompts later": {lossList{-1, -1, -1, 0}, lossList{-1, -1, none, none}, 1, 1, 2},
		"better on hard prompts":    {lossList{-1, -1, 0, 0}, lossList{none, none, -0.2, -0.2}, 2, 0, 2},
		"worse on common prompts":   {lossList{-1, -1, 0, none}, lossList{0, 0, none, -9}, 1, 1, 1},
		"no common prompt":          {lossList{-1, -1, none, none}, lossList{none, none, 0, 0}, 1, 0, 2},
		"every reward is None":      {lossList{0, 0, 0, 0}, lossList{none, none, none, none}, 1, 1, 1},
	} {
		terms := []float64{1, 1, 1, 1}
		b := newBestStep(terms, "data", nil, false)
		for i, losses := range []lossList{c.first, c.second} {
			b.update(i+1, losses)
			saved, err := json.Marshal(b)
			noError(t, err)
			b = newBestStep(terms, "data", &Resume{Best: saved}, false)
		}
		if b.Step != c.best || b.Stale != c.stale || b.chosen() != c.chosen {
			t.Errorf("%s: got %+v, and step %d is chosen", name, b, b.chosen())
		}
	}
}

// The reward rises with each step. In one evaluation, all episodes fail but one, whose reward is extreme.
func TestFailedEvaluationChoosesNoBestStep(t *testing.T) {
	testtier.Long(t)
	for outage, survivor := range map[int]int{1: 1000, 3: -1000} {
		getReward := fmt.Sprintf(`if "Held" not in self.task:
            return 0
        step = next(globals().setdefault("scored", iter(range(999)))) // 4  # a rank has 4 held-out prompts
        return %d / ("Task 0" in self.task) if step == %d else step`, survivor, outage)
		w := agentWork(t, "qwen3", "RESET", `setattr(self, "task", str(row["prompt"]))`, "return self.total - self.start", getReward)
		validation := filepath.Join(t.TempDir(), "held.jsonl")
		rows, err := os.ReadFile(w.Data.Path[0])
		noError(t, errors.Join(err, os.WriteFile(validation, []byte(strings.ReplaceAll(string(rows), "Task", "Held Task")), 0o666)))
		w.Data.Validation = []string{validation}
		s := &w.Train
		s.Steps, s.EvalEvery = 3, 1
		s.ExportBest, s.Patience = true, 1
		s.EvalPacks = 0
		s.GRPO.MaxFailedEpisodes = 0.5
		noError(t, errors.Join(onRanks(w, 2, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
			scriptTurns(r, func(decode.Request, int) string { return "ok" })
			var out strings.Builder
			sum, err := r.Train(ctx, &Console{Out: &out})
			if sum.Steps != 3 || sum.Best != 3 || strings.Count(out.String(), "on 1 of 8 prompts") != 1 {
				t.Errorf("outage at step %d: the best step is %d of %d, after:\n%s", outage, sum.Best, sum.Steps, &out)
			}
			return err
		})...))
	}
}
