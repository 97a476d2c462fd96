package fsdp

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model/vision"
)

const ampleBytes = 1 << 40

// withMergersOnly freezes the tower's embedding and blocks, and puts adapters on the decoder.
func withMergersOnly(o Options) Options {
	o.Adapter = adapt(o.Model, func(string) int { return 2 })
	o.Parts = &Parts{Vision: map[string]bool{}}
	for _, p := range vision.Params(o.Images.Vision, o.Model.Hidden) {
		if strings.Contains(p.Name, "merger") {
			o.Parts.Vision[p.Name] = true
		}
	}
	return o
}

// largestKeptPass returns the programs for the largest image, given enough memory.
func largestKeptPass(t *testing.T, o Options) *keptPass {
	o.Images.KeepBytes = ampleBytes
	return &mustPlan(t, toTrain(o)).tower.passes[0].kept
}

func TestKeptActivationsChangeNoBit(t *testing.T) {
	testtier.Long(t)
	for i, name := range []string{"qwen3-vl", "qwen2.5-vl-lora", "qwen2-vl", "qwen3-vl mergers", "qwen2.5-vl mergers"} {
		t.Run(name, func(t *testing.T) {
			name, mergers := strings.CutSuffix(name, " mergers")
			o, _, f := towerCase(t, name, Options{Seqs: 4, Type: []device.DType{device.F32, device.BF16}[i%2], GPU: i%3 == 0})
			if mergers {
				o = withMergersOnly(o)
			}
			want := runStep(t, o, nil, towerWeights(o), f.Batch)
			for _, o.Images.KeepBytes = range []int64{largestKeptPass(t, o).bytes, ampleBytes} {
				got := runStep(t, o, nil, towerWeights(o), f.Batch)
				if !slices.Equal(got.losses, want.losses) || !maps.EqualFunc(got.grads, want.grads, slices.Equal) {
					t.Errorf("the results differ with %d bytes", o.Images.KeepBytes)
				}
			}
		})
	}
}

func TestKeptImagesAreEncodedOnce(t *testing.T) {
	testtier.Long(t)
	base, _, f := towerCase(t, "qwen3-vl", Options{Seqs: 8})
	images := len(goldenGrids)
	for _, o := range []Options{base, withMergersOnly(base)} {
		one := largestKeptPass(t, o).bytes
		without := mustPlan(t, toTrain(o)).Bytes()
		for _, c := range []struct {
			bytes       int64
			least, most int // forward passes
		}{{one - 1, 2 * images, 2 * images}, {one, images + 1, 2*images - 1}, {ampleBytes, images, images}} {
			o.Images.KeepBytes = c.bytes
			world(t, toTrain(o), nil, func(e *Engine) error {
				counter, err := countTowerLaunches(e)
				err = errors.Join(err, load(e, towerWeights(o)), e.MicroBatch(f.Batch, 1, true))
				if n := counter.forward / o.Images.Vision.Layers; n < c.least || n > c.most {
					t.Errorf("with %d bytes, %d images had %d forward passes", c.bytes, images, n)
				}
				if o.Parts != nil && counter.backward > 0 {
					t.Error("frozen blocks had a backward pass")
				}
				if added := e.Plan.Bytes() - without; added > c.bytes {
					t.Errorf("the plan added %d bytes, but may add %d", added, c.bytes)
				}
				return err
			})
		}
	}
}

func TestTrainedMergersKeepOnlyTheirInputs(t *testing.T) {
	for _, name := range []string{"qwen3-vl", "qwen2.5-vl"} {
		o, _, _ := towerCase(t, name, Options{})
		v := vision.Tower{Vision: o.Images.Vision}
		inputs := int64(v.Outputs()) * align(int64(v.Patches(o.Images.MaxTokens)*v.Hidden)*device.F32.Size())
		if got := largestKeptPass(t, withMergersOnly(o)).bytes; got > inputs {
			t.Errorf("%s keeps %d bytes, but its mergers' inputs have %d", name, got, inputs)
		}
	}
}
