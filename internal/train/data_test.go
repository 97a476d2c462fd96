package train

import (
	"errors"
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
)

func TestRandomDataTrainsAndExports(t *testing.T) {
	w := work(t)
	w.Data.Path = []string{data.RandomTokens}
	w.Train.Steps = 3
	w.Train.EvalEvery = 1
	_, saw, errs, dir := together(t, w, 2, sharded(fsdp.FullShard), nil, nil)
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	if got, want := saw[0].steps[0].Loss, math.Log(float64(shape.Vocab)); math.Abs(got-want) > 0.1 || len(saw[0].evals) > 0 {
		t.Errorf("first loss %v, want about %v; evaluations at %v, want none", got, want, saw[0].evals)
	}
	if got := len(exported(t, dir)); int64(got) != shape.NumParams() {
		t.Errorf("exported %d parameters", got)
	}
}
