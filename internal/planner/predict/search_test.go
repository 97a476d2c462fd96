package predict

import (
	"reflect"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/model"
)

const everything = Strategy | MicroBatch | Recompute | HeadRows | Schedule | Overlap

// newSearch covers two nodes, in bf16. batch is a rank's.
func newSearch(t testing.TB, modelName, profile string, seqLen, batch int) Search {
	shape, _ := model.Builtin(modelName)
	hw, err := hardware.Load(profile)
	if err != nil {
		t.Fatal(err)
	}
	return Search{
		Base: fsdp.Options{
			Model: shape, Type: device.BF16, ReduceType: device.BF16, Train: true, Eval: true,
			Seqs: 1, SeqLen: seqLen, MicroBatches: batch, Recompute: fsdp.RecomputeNone,
			Mesh: fsdp.Mesh{Across: 2, Within: hw.GPUs}, Strategy: fsdp.FullShard, Prefetch: 1, Overlap: true,
			Optimizer: fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-8},
		},
		Free: everything, Hardware: hw, RanksPerNode: hw.GPUs, Fill: within(hw.Memory),
	}
}

// shallowSearch is quick to plan.
func shallowSearch(t *testing.T, seqLen, batch int) Search {
	s := newSearch(t, "qwen2.5-1.5b", "g6.12xlarge", seqLen, batch)
	s.Base.Model.Layers = 4
	return s
}

func within(bytes int64) func(*fsdp.Plan) float64 {
	return func(p *fsdp.Plan) float64 { return float64(p.Bytes()) / float64(bytes) }
}

func best(t testing.TB, s Search) Candidate {
	t.Helper()
	c, err := s.Best()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func mustPlan(t *testing.T, o fsdp.Options) *fsdp.Plan {
	t.Helper()
	p, err := fsdp.NewPlan(o)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestSearchChangesOnlyFreeSettings(t *testing.T) {
	s := shallowSearch(t, 512, 8)
	s.Free = Strategy
	for _, memory := range []int64{1 << 20, 1 << 40} {
		s.Fill = within(memory)
		c := best(t, s)
		got := c.Plan.Options
		got.Strategy = s.Base.Strategy
		if !reflect.DeepEqual(got, s.Base) || c.Fits != (memory == 1<<40) {
			t.Errorf("%d bytes: fits %v with\n%+v, want\n%+v", memory, c.Fits, got, s.Base)
		}
	}
}

func TestHeadRowsAndOverlapFollowMemory(t *testing.T) {
	s := shallowSearch(t, 4096, 2)
	s.Free = HeadRows | Overlap
	basic := s.Base
	basic.Overlap = false
	full, least := mustPlan(t, s.Base).Bytes(), mustPlan(t, basic).Bytes()
	for _, c := range []struct {
		memory        int64
		rows          int
		overlap, fits bool
	}{{2 * full, 2048, true, true}, {int64(float64(full)/gpuFill) + 1, 0, true, true}, {full, 0, false, true}, {least, 0, false, true}, {least - 1, 0, false, false}} {
		s.Fill = within(c.memory)
		if got := best(t, s); got.Plan.HeadRows != c.rows || got.Plan.Overlap != c.overlap || got.Fits != c.fits {
			t.Errorf("got %d rows, overlap %v, fits %v; want %+v", got.Plan.HeadRows, got.Plan.Overlap, got.Fits, c)
		}
	}
	s.Hardware, s.Fill = hardware.ForCPU(), nil
	if rows := best(t, s).Plan.HeadRows; rows != 0 {
		t.Errorf("CPUs got %d head rows, want the default", rows)
	}
}

func TestSearchReportsInvalidOptions(t *testing.T) {
	s := shallowSearch(t, 128, 2)
	s.Base.Offload = "disk"
	if _, err := s.Best(); err == nil {
		t.Error("no error")
	}
}
