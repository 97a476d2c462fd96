//go:build sim && cgo && linux

package inference

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func simulatedGPU(t *testing.T) device.Device {
	m, err := sim.Start(sim.Config{Devices: []sim.Device{sim.L4()}})
	noError(t, err)
	t.Cleanup(func() { m.Close() })
	driver, err := cuda.OpenTable(m.Table(), m.BLAS())
	noError(t, err)
	dev, err := cuda.New(driver, cuda.Options{})
	noError(t, err)
	return dev
}

func TestAnswerIsolatesBadRowsOnSimulatedGPU(t *testing.T) {
	for _, family := range []string{"qwen3", "qwen3_5"} {
		t.Run(family, func(t *testing.T) {
			dev := simulatedGPU(t)
			defer dev.Close()
			checkBadRowsAreIsolated(t, family, "bf16", dev, 3)
		})
	}
}

func TestAnswerLogProbsMatchCPUOnSimulatedGPU(t *testing.T) {
	m := modelOnCPU(t, t.TempDir())
	noError(t, hubmodel.WriteForGPU(m.Name, "qwen3"))
	want, err := answerPrompts(t, m, 1, "same a", "same b")
	noError(t, err)
	m.Device = simulatedGPU(t)
	defer m.Device.Close()
	got, err := answerPrompts(t, m, 2, "same a", "same b")
	noError(t, err)
	if diff := cmp.Diff(want, got, cmpopts.EquateApprox(0, 1e-3)); diff != "" || want[0].LogProb >= 0 {
		t.Errorf("the CPU gives %+v; -CPU +GPU:\n%s", want, diff)
	}
}
