package predict

import (
	"math"
	"reflect"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

func TestAttentionSkipsOtherDocuments(t *testing.T) {
	seconds := func(w Workload, op device.Op) float64 {
		return w.model(&fsdp.Plan{}, profileOf("g6.12xlarge"), 1).kernelSeconds(op)
	}
	for _, c := range []struct {
		workload Workload
		want     float64
	}{
		{Workload{MeanContext: 192}, (192 + 64) / 2048.0},
		{Workload{MeanContext: 2048.5}, 1},
		{Workload{Prompts: 1, PromptTokens: 100, MeanReply: 300}, (100 + 200 + 64) / 2048.0},
	} {
		for _, op := range []device.Op{
			&device.Attention{Seqs: 1, SeqLen: 4096, Heads: 8, HeadSize: 128},
			&device.AttentionBackward{Seqs: 1, SeqLen: 4096, Heads: 8, HeadSize: 128},
		} {
			if got := seconds(c.workload, op) / seconds(Workload{}, op); math.Abs(got-c.want) > 1e-6 {
				t.Errorf("%T of %+v takes %g of one document's time", op, c, got)
			}
		}
	}
}

func TestMeanContextChangesPredictionButNotChoice(t *testing.T) {
	s := shallowSearch(t, 8192, 2)
	s.Free, s.Base.Model.Vocab = Strategy|MicroBatch, 1024
	whole := best(t, s)
	s.MeanContext = 250
	packed := best(t, s)
	if !reflect.DeepEqual(packed.Plan.Options, whole.Plan.Options) || packed.Prediction.Step > 0.9*whole.Prediction.Step {
		t.Errorf("got %s for short documents, and %s for one", describe(packed), describe(whole))
	}
}
