package train

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// countedPatches counts the images that an engine asks for.
type countedPatches struct {
	*imagefeed.Source
	calls int
}

func (c *countedPatches) Patches(id int32, dst []float32) error {
	c.calls++
	return c.Source.Patches(id, dst)
}

// checkFeatureCache trains on the four images of imageWork, with and without spare RAM. The losses must be equal.
func checkFeatureCache(t *testing.T, w Work, newDevice func(*testing.T) device.Device) {
	t.Helper()
	const images = 4
	if !w.Train.Generates() {
		w.Train.Steps = 8 // several epochs
	}
	train := func(t *testing.T, spare int64) (losses []float64, calls int) {
		r, saw := openOn(t, w, newDevice(t)), &seen{}
		r.cacheImageFeatures(RankEnv{SpareHostBytes: func(*fsdp.Plan) int64 { return spare }})
		source := &countedPatches{Source: r.images}
		r.Engine.SetImages(source)
		_, err := r.Train(t.Context(), saw)
		noError(t, err)
		for _, step := range saw.steps {
			losses = append(losses, step.Loss)
		}
		return losses, source.calls
	}
	var want []float64
	var all int
	t.Run("uncached", func(t *testing.T) { want, all = train(t, 0) }) // which closes the device; a process has one simulator
	got, calls := train(t, 1<<30)
	wantCalls := images
	if w.Train.Vision.Train {
		wantCalls = all
	}
	if !slices.Equal(got, want) || calls != wantCalls || all <= images {
		t.Errorf("the losses are %v after %d images, and %v after %d without the cache", got, calls, want, all)
	}
}

func TestFrozenEncoderRunsOncePerImage(t *testing.T) {
	for name, change := range map[string]func(*Work){
		"f32":             func(*Work) {},
		"bf16":            func(w *Work) { w.Train.Precision = "bf16" },
		"trained encoder": func(w *Work) { w.Train.Vision.Train = true },
	} {
		t.Run(name, func(t *testing.T) {
			w := imageWork(t, imageChats)
			change(&w)
			checkFeatureCache(t, w, func(t *testing.T) device.Device { return cpuDevice(t) })
		})
	}
	t.Run("hidden memory", func(t *testing.T) {
		checkFeatureCache(t, imageWork(t, imageChats), func(*testing.T) device.Device { return optest.Hidden(testdevice.NewReference()) })
	})
	t.Run("GRPO", func(t *testing.T) {
		w := imageWork(t, imagePrompts)
		w.Train, w.Data.Validation = grpoWork(t).Train, nil
		checkFeatureCache(t, w, func(t *testing.T) device.Device { return cpuDevice(t) })
	})
}
