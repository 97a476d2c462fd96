package predict

import (
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// stepShare returns the number of selected operations in the mean GPU's step, and their share of its predicted time.
func stepShare(s Search, c Candidate, selected func(*costModel, device.Op) bool) (count int, share float64) {
	stages := c.Plan.Stages()
	for _, p := range stages {
		m := Workload{}.model(p, s.Hardware, s.RanksPerNode)
		for prog, times := range p.StepCounts(p.MicroBatches) {
			for _, step := range prog.Steps {
				if selected(m, step.Op) {
					count += times
					share += float64(times) * m.of(&step).work[processor] / c.Prediction.Step
				}
			}
		}
	}
	return count / len(stages), share / float64(len(stages))
}

// isAdapterOp reports whether an operand of op is an adapter's low-rank activation or its gradient.
func isAdapterOp(m *costModel, op device.Op) bool {
	return slices.ContainsFunc(device.Operands(op), func(o device.Operand) bool {
		b := m.plan.Buffers[o.T.Buf-1]
		return b.Kind == fsdp.Activations && strings.Contains(b.Name, "lora")
	})
}

func isAdapterGEMM(m *costModel, op device.Op) bool {
	_, ok := op.(*device.MatMul)
	return ok && isAdapterOp(m, op)
}

// Run it with -v for the figures of bench/measurements.md.
func TestAdapterShareOfPredictedStep(t *testing.T) {
	testtier.Long(t)
	s := adapterSearch(t, "qwen3.5-9b", 1504, false)
	s.Base.MicroBatches = 2
	s.Base.GPU = true
	c := best(t, s)
	ops, share := stepShare(s, c, isAdapterOp)
	gemms, _ := stepShare(s, c, isAdapterGEMM)
	t.Logf("adapters take %.1f%% of %.2f s, in %d GEMMs and %d other operations", 100*share, c.Prediction.Step, gemms, ops-gemms)
	if share > 0.14 {
		t.Error("want at most 14% for joined adapters")
	}
}
