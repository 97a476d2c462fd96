//go:build sim && cgo && linux

package train

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestGRPOOnSimulatedGPUMatchesCPU(t *testing.T) {
	w := grpoFamilyWork(t, grpoWork(t), "qwen3", "lora")
	w.Train.GRPO.PromptsPerStep = 1
	run := func(dev device.Device) []record.StepReport {
		var saw seen
		_, err := openOn(t, w, dev).Train(t.Context(), &saw)
		noError(t, err)
		return saw.steps
	}
	checkGRPOSteps(t, run(simulatedGPU(t)), run(cpuDevice(t)))
}

func TestGSPOClipsNothingForUnchangedWeightsOnSimulatedGPU(t *testing.T) {
	testtier.Long(t)
	w := unchangedGSPOWork(t, "qwen3", 64)
	w.Train.GRPO.PromptsPerStep = 1
	w.Train.GRPO.NumGenerations = 3
	var saw seen
	r := openOn(t, w, simulatedGPU(t))
	grpoOf(r).Generator.IsStop = neverStop
	_, err := r.Train(t.Context(), &saw)
	noError(t, err)
	checkNothingClipped(t, w, saw.steps)
}
