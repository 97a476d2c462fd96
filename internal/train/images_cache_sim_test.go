//go:build sim && cgo && linux

package train

import (
	"errors"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func TestFrozenEncoderRunsOncePerImageOnSimulatedGPU(t *testing.T) {
	w := imageWork(t, imageChats)
	w.Model, w.Train.Precision = t.TempDir(), "bf16"
	noError(t, errors.Join(hubmodel.WriteForGPU(w.Model, "qwen3_5"), hubmodel.AddImageSupport(w.Model)))
	checkFeatureCache(t, w, simulatedGPU)
}
