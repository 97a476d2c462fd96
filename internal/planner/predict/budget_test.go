package predict

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// explicitTuner returns a tuner without a budget, for tests that evaluate options of their own.
func explicitTuner(t *testing.T, s Search) *tuner {
	t.Helper()
	s, end, err := s.begin()
	if err != nil {
		t.Fatal(err)
	}
	end()
	s.budget = &Counts{math.MaxInt, math.MaxInt}
	return newTuner(s)
}

// tightSearch is a search in which memory rules out the fastest plans.
func tightSearch(t *testing.T) Search {
	s := shallowSearch(t, 1024, 4)
	s.Fill = within(gpuBytes(best(t, s).Plan) * 6 / 10)
	s.Builder = NewBuilder(t.Context(), nil)
	return s
}

func TestSearchEndsIfNoFullPlanFits(t *testing.T) {
	testtier.Long(t)
	s := tightSearch(t)
	fill := s.Fill
	s.Base.Eval = true
	s.Fill = func(p *fsdp.Plan) float64 {
		if len(p.Evaluation.Steps) > 0 { // only a full plan has that program
			return max(fill(p), 0.99)
		}
		return fill(p)
	}
	if c := best(t, s); !c.Fits || c.sketched {
		t.Errorf("got %s, want a full plan that fits without headroom", describe(c))
	}
	// The smallest settings of each strategy and offloading come on top of the budget.
	if built, smallest := s.Builder.Built(), 2*8*len(fsdp.Strategies()); built.Plans > Budget.Plans+smallest {
		t.Errorf("built %+v", built)
	}
}

func TestTunerKeepsBestPlanWhenBudgetEnds(t *testing.T) {
	s := shallowSearch(t, 1024, 8)
	s.Base.Strategy = fsdp.FullShard
	unlimited := explicitTuner(t, s)
	unlimited.tune(s.Base.Offload)
	limited, budget := explicitTuner(t, s), Counts{Sketches: 2, Plans: 1}
	limited.budget = new(budget)
	limited.tune(s.Base.Offload)
	if built := limited.Builder.Built(); built != budget || unlimited.Builder.Built().Sketches <= budget.Sketches {
		t.Errorf("built %+v with a budget of %+v, and %+v without", built, budget, unlimited.Builder.Built())
	}
	if c := limited.best; !c.headroom || c.sketched || c.beats(unlimited.best) {
		t.Errorf("got %s; without a budget, %s", describe(c), describe(unlimited.best))
	}
}

func TestSearchWithoutBudgetTakesSmallestSettings(t *testing.T) {
	defer func(was Counts) { Budget = was }(Budget)
	Budget = Counts{}
	if c := best(t, shallowSearch(t, 1024, 4)); !c.Fits || c.sketched || c.Plan.Recompute != fsdp.RecomputeBlock {
		t.Errorf("got %s", describe(c))
	}
}

func TestChoiceDependsOnNeitherCoresNorEarlierSearches(t *testing.T) {
	testtier.Long(t)
	s := tightSearch(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	want, first := describe(best(t, s)), s.Builder.Built()
	if got := describe(best(t, s)); got != want {
		t.Errorf("a second search chose %s, want %s", got, want)
	}
	if again := s.Builder.Built().Sketches - first.Sketches; again > len(fsdp.Strategies()) {
		t.Errorf("the second search built %d sketches, more than its results", again)
	}
	runtime.GOMAXPROCS(8)
	s.Builder = nil
	if got := describe(best(t, s)); got != want {
		t.Errorf("eight cores chose %s, want %s", got, want)
	}
}

func TestLongSearchReportsProgress(t *testing.T) {
	s := shallowSearch(t, 128, 2)
	s.Free &^= Strategy
	for buildTime, wantLine := range map[time.Duration]bool{0: false, 3 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			var lines []string
			slowTicks := progress.With(t.Context(), func() { time.Sleep(buildTime) })
			s.Builder = NewBuilder(slowTicks, func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) })
			best(t, s)
			if got := len(lines) > 0 && strings.HasPrefix(lines[0], "searching for the fastest plan"); got != wantLine {
				t.Errorf("with %v per build, the search printed %q", buildTime, lines)
			}
		})
	}
}

func TestSearchEndsWithItsContext(t *testing.T) {
	s := shallowSearch(t, 128, 2)
	ctx, cancel := context.WithCancel(t.Context())
	s.Builder = NewBuilder(progress.With(ctx, cancel), nil)
	if _, err := s.Best(); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestTrainingSketchHasMemoryAndStepOfWholeSketch(t *testing.T) {
	s := shallowSearch(t, 1024, 2)
	s.Base.Decoding = fsdp.Decoding{Seqs: 16, CacheLen: 1024, Prefill: 64, Transient: true}
	for _, s.Base.Strategy = range fsdp.Strategies() {
		for _, s.Base.Decoding.GatherOnce = range []bool{false, true} {
			training, err := fsdp.SketchTraining(s.Base)
			whole, wholeErr := fsdp.Sketch(s.Base)
			if err := errors.Join(err, wholeErr); err != nil {
				t.Fatal(err)
			}
			var w Workload
			if training.Arenas != whole.Arenas || w.Replay(training, s.Hardware, 4) != w.Replay(whole, s.Hardware, 4) {
				t.Errorf("%+v: the training sketch has %v, and the whole one %v", variantOf(s.Base), training.Arenas, whole.Arenas)
			}
		}
	}
}
