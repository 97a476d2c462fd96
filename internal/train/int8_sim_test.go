//go:build sim && cgo && linux

package train

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
)

func TestGRPOOnInt8BaseOnSimulatedGPUMatchesCPU(t *testing.T) {
	w := grpoFamilyWork(t, grpoWork(t), "qwen3", "full")
	w.Train.GRPO.PromptsPerStep, w.Train.LoRA = 1, LoRA{Rank: 4, Base: "int8"}
	firstStep := func(dev device.Device) record.StepReport {
		var saw seen
		_, err := openOn(t, w, dev).Train(t.Context(), &saw)
		noError(t, err)
		return saw.steps[0]
	}
	got, want := firstStep(simulatedGPU(t)), firstStep(cpuDevice(t))
	m := got.Metrics
	if m["reward"] != want.Metrics["reward"] || m[grpo.LogProbGapMetric] > 0.005 || !(math.Abs(got.Norm/want.Norm-1) < 0.02) {
		t.Errorf("got %+v with %v, want %+v with %v", got, m, want, want.Metrics)
	}
}
