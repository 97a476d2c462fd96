package initconfig

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

func TestGivenStepSizeHoldsWithSkewedLengths(t *testing.T) {
	const rows = 960
	enterTempDir(t)
	writeModel(t, "model", chatML)
	random := rand.New(rand.NewPCG(1, 2))
	writeRows(t, rows, func(i int) object {
		length := min(int(math.Exp(4+1.2*random.NormFloat64())), 900)
		return object{"prompt": fmt.Sprint(i, strings.Repeat("x", length)), "completion": fruit(i)}
	})
	for _, n := range []int{12, 20, 32} {
		set := []string{fmt.Sprint(stepsize.Key, "=", n), "train.epochs=1", "data.holdout=0"}
		c, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: set}, t.Logf)
		if err != nil {
			t.Fatal(err)
		}
		for _, ranks := range []int{1, 8} {
			p := autoplan.Problem{Config: c.draft.cfg, Model: c.draft.Model.Config}
			p.Config.Scaling.Workers = ranks
			choice, err := c.draft.DeriveFor(t.Context(), p, stepsize.Omitted(c.draft.cfg, c.draft.binding.Sources()))
			if want := rows / n; err != nil || choice.Steps < want || choice.Steps > want*115/100 {
				t.Errorf("%d examples on %d ranks: got %v (%v), want about %d steps", n, ranks, choice, err, want)
			}
		}
		c.Close()
	}
}

func TestGivenStepSizeBoundsAGivenBatch(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeRows(t, 200, func(i int) object { return object{"prompt": fmt.Sprint(i), "completion": fruit(i)} })
	cfg, _, err := initialize(t, "model", "rows.jsonl", stepsize.Key+"=12", stepsize.BatchKey+"=2")
	if got := cfg.Train.MaxExamplesPerStep; err != nil || got != 12 {
		t.Errorf("%s is %d (%v), want 12", stepsize.MaxKey, got, err)
	}
}
