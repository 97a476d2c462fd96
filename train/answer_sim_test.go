//go:build sim && cgo && linux

package train

import "testing"

func TestAnswerIsolatesBadRowsOnSimulatedGPU(t *testing.T) {
	for _, family := range []string{"qwen3", "qwen3_5"} {
		t.Run(family, func(t *testing.T) {
			dev := simulatedGPU(t)
			defer dev.Close()
			checkBadRowsAreIsolated(t, family, "bf16", dev, 3)
		})
	}
}
