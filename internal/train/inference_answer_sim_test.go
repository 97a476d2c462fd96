//go:build sim && cgo && linux

package train

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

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
	in := inferenceOnCPU(t, t.TempDir())
	noError(t, hubmodel.WriteForGPU(in.Model, "qwen3"))
	want, err := answerPrompts(t, in, 1, "same a", "same b")
	noError(t, err)
	in.Device = simulatedGPU(t)
	defer in.Device.Close()
	got, err := answerPrompts(t, in, 2, "same a", "same b")
	noError(t, err)
	if diff := cmp.Diff(want, got, cmpopts.EquateApprox(0, 1e-3)); diff != "" || want[0].LogProb >= 0 {
		t.Errorf("the CPU gives %+v; -CPU +GPU:\n%s", want, diff)
	}
}
