//go:build sim && cgo && linux

package initconfig_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/model"
)

// addVisionShape gives the model in dir the vision encoder of Qwen3.5-2B. Its processor enlarges any image
// to 1,024 tokens, so that small files stand for photos.
func addVisionShape(t testing.TB, dir string, shape model.Config) {
	failOn(t, hubmodel.AddImageSupport(dir))
	var text map[string]any
	failOn(t, json.Unmarshal(shape.JSON(), &text))
	text["rope_parameters"] = json.RawMessage(
		`{"rope_type": "default", "rope_theta": 10000000, "partial_rotary_factor": 0.25, "mrope_interleaved": true, "mrope_section": [11, 11, 10]}`)
	textConfig, err := json.Marshal(text)
	failOn(t, err)
	config := fmt.Sprintf(`{"model_type": "qwen3_5", "tie_word_embeddings": %t, "text_config": %s,
		"image_token_id": 268, "video_token_id": 269, "vision_start_token_id": 270, "vision_end_token_id": 271,
		"vision_config": {"depth": 24, "hidden_size": 1024, "intermediate_size": 4096, "num_heads": 16, "in_channels": 3, "patch_size": 16,
			"temporal_patch_size": 2, "spatial_merge_size": 2, "out_hidden_size": %d, "num_position_embeddings": 2304}}`, shape.Tied, textConfig, shape.Hidden)
	const processor = `{"image_processor_type": "Qwen2VLImageProcessorFast", "patch_size": 16, "merge_size": 2, "temporal_patch_size": 2,
		"size": {"shortest_edge": 1048576, "longest_edge": 16777216}, "image_mean": [0.5, 0.5, 0.5], "image_std": [0.5, 0.5, 0.5]}`
	failOn(t, os.WriteFile(filepath.Join(dir, "config.json"), []byte(config), 0o666))
	failOn(t, os.WriteFile(filepath.Join(dir, "preprocessor_config.json"), []byte(processor), 0o666))
}

// imageCall is a call of an fsdp.ImageSource. Images are named by their first ids.
type imageCall struct {
	announced []int32
	used      int32 // 0 for Prefetch
}

type imageCalls []imageCall

// imageRecorder is an fsdp.ImageSource that decodes nothing.
type imageRecorder struct {
	*imagefeed.Source
	calls *imageCalls
}

func (r imageRecorder) Prefetch(ids []int32) {
	var call imageCall
	for i := 0; i < len(ids); i++ {
		if first, rows, columns, ok := r.Grid(ids[i]); ok {
			call.announced = append(call.announced, first)
			i += int(first-ids[i]) + rows*columns - 1
		}
	}
	*r.calls = append(*r.calls, call)
}

func (r imageRecorder) Patches(id int32, _ []float32) error {
	*r.calls = append(*r.calls, imageCall{used: id})
	return nil
}

// count returns the images that were used, and those after the first three that were announced fewer than three images ahead.
func (calls imageCalls) count() (used, late int) {
	const lead = 3
	announcedAt := map[int32]int{}
	for _, c := range calls {
		for _, id := range c.announced {
			if _, ok := announcedAt[id]; !ok {
				announcedAt[id] = used
			}
		}
		if c.used == 0 {
			continue
		}
		if at, ok := announcedAt[c.used]; !ok || at > max(used-lead, 0) {
			late++
		}
		delete(announcedAt, c.used)
		used++
	}
	return used, late
}

// photoTable decodes each image in the time of a 12-megapixel JPEG, on one of a rank's CPUs. Its images have one token.
type photoTable struct{ cpus chan struct{} }

func (photoTable) Find(id int32) (data.Image, bool) {
	return data.Image{FirstID: id, Rows: 1, Columns: 1}, true
}

func (p photoTable) Patches(int32, []float32) error {
	p.cpus <- struct{}{}
	time.Sleep(830 * time.Millisecond)
	<-p.cpus
	return nil
}

// waits replays the calls through the real queue on a simulated clock, with ten CPUs, and the GPU's time divided
// evenly among the images. It returns how long the GPU waits for the first image, and for all others.
func (calls imageCalls) waits(t *testing.T, gpuSeconds float64) (first, later time.Duration) {
	used, _ := calls.count()
	firstUse := slices.IndexFunc(calls, func(c imageCall) bool { return c.used != 0 })
	synctest.Test(t, func(t *testing.T) {
		source := imagefeed.NewSource(photoTable{make(chan struct{}, 10)}, &fsdp.Plan{GPU: true})
		defer source.Close()
		for i, c := range calls {
			if c.used == 0 {
				source.Prefetch(c.announced)
				continue
			}
			began := time.Now()
			failOn(t, source.Patches(c.used, nil))
			if i == firstUse {
				first = time.Since(began)
			} else {
				later += time.Since(began)
			}
			time.Sleep(time.Duration(gpuSeconds / float64(used) * float64(time.Second)))
		}
	})
	return first, later
}
