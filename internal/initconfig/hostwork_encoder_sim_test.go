//go:build sim && cgo && linux

package initconfig_test

import (
	"bytes"
	"fmt"
	"image"
	"image/png"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

// trainEncoder trains Qwen2.5-VL-3B's vision encoder too. Half of a step's 40 examples have an image, and the others
// as much text. Their median is 450 tokens.
func trainEncoder(t testing.TB, _ int) []hostPhase {
	dir := t.TempDir()
	write := func(name string, content []byte) { failOn(t, os.WriteFile(filepath.Join(dir, name), content, 0o666)) }
	shape := writeShapeAndChats(t, dir, "qwen2.5-vl-3b")
	failOn(t, hubmodel.AddImageSupport(dir))
	write("config.json", fmt.Appendf(nil, `{"model_type": "qwen2_5_vl", "tie_word_embeddings": true, "text_config": %s,
		"vision_config": {"hidden_size": 1280, "intermediate_size": 3420, "out_hidden_size": %d}}`, shape.JSON(), shape.Hidden))
	write("preprocessor_config.json", []byte(`{"min_pixels": 3136, "max_pixels": 12845056}`))
	random := rand.New(rand.NewPCG(1, 4))
	rows := writeObjects(t, dir, 400, func(row int) string {
		tokens := min(450*math.Exp(0.5*random.NormFloat64()), 1024)
		if row%2 == 1 {
			return strings.Replace(labelledChat(row), question(row), question(row)+strings.Repeat("x", int(tokens)), 1)
		}
		side := int(28 * math.Sqrt(tokens))
		picture := image.NewGray(image.Rect(0, 0, side, side))
		picture.Pix[row] = 255
		var file bytes.Buffer
		failOn(t, (&png.Encoder{CompressionLevel: png.BestSpeed}).Encode(&file, picture))
		write(fmt.Sprint(row, ".png"), file.Bytes())
		return fmt.Sprintf(`%s, "images": ["%d.png"]`, labelledChat(row), row)
	})
	set := []string{"train.examples_per_step=40", "train.eval_every=0", "train.drift=false", "train.task.held_out=false", "train.sample.held_out=0"}
	// This is the choice of auto, whose search is slow.
	set = append(set, "scaling.sharding.strategy=shard_optimizer", "train.recompute=selective", "train.batch=40", "train.micro_batch=5")
	return trainOnIdleGPUs(t, initconfig.Options{Model: dir, Data: rows, TrainVision: true, Set: set}, shape, 8)
}

// measureWork sums the seconds of each step's operations, at a GPU's roofline.
func (r *idleRank) measureWork(gpu hardware.Profile) {
	r.work = []float64{0}
	r.device.Observe = func(op device.Op) {
		if _, communicates := op.(collective.Op); communicates {
			return
		}
		cost := op.Cost()
		r.work[len(r.work)-1] += max(float64(cost.FLOPs)/gpu.BF16.Value, float64(cost.Bytes)/gpu.MemoryBandwidth.Value)
	}
}

// checkBalance compares each step's busiest rank with the mean.
func checkBalance(t *testing.T, ranks []*idleRank, steps int) {
	var busiest, mean float64
	for step := range steps {
		most := 0.0
		for _, r := range ranks {
			most = max(most, r.work[step])
			mean += r.work[step] / float64(len(ranks))
		}
		busiest += most
	}
	t.Logf("with a trained encoder, the busiest rank has %.3f times the mean work: %.2f s per step", busiest/mean, busiest/float64(steps))
	if busiest > 1.15*mean {
		t.Error("the vision encoder's work is dealt unevenly")
	}
}
