package predict

import (
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

var smallVision = model.Vision{
	Layers: 2, Hidden: 1024, Heads: 16, MLP: 4096, Channels: 3, PatchSize: 16, TemporalPatchSize: 2, MergeSize: 2,
	PositionGrid: 48, RopeTheta: 10000, RopeSections: [3]int{24, 20, 20},
}

func TestPredictionsIncludeTheVisionEncoder(t *testing.T) {
	s := shallowSearch(t, 512, 1)
	s.Base.Decoding = fsdp.Decoding{Seqs: 4, CacheLen: 512, Prefill: 256}
	s.Base.Images = fsdp.Images{MaxTokens: 256, Vision: smallVision}
	without := mustPlan(t, s.Base)
	s.Base.Images.RowShare = 0.5
	with := mustPlan(t, s.Base)
	rollout := Rollout{Prompts: 1, Generations: 4, PromptTokens: 512, MeanReply: 1, LongestReply: 1}
	extra := func(seconds func(*fsdp.Plan) float64) float64 { return seconds(with) - seconds(without) }

	// Each of these has 512 rows, and so one image.
	image := extra(func(p *fsdp.Plan) float64 { return Workload{}.Replay(p, s.Hardware, s.RanksPerNode).Step })
	for name, seconds := range map[string]func(*fsdp.Plan) float64{
		"evaluation": func(p *fsdp.Plan) float64 { return Workload{}.Evaluation(p, s.Hardware, s.RanksPerNode).Step },
		"generation": func(p *fsdp.Plan) float64 { return NewGeneration(p, s.Hardware, s.RanksPerNode).Seconds(1, 512, 1) },
		"rollout":    func(p *fsdp.Plan) float64 { return rollout.Seconds(p, s.Hardware, s.RanksPerNode) },
	} {
		if got := extra(seconds); !(image > 0 && got > 0.99*image && got < 1.01*image) {
			t.Errorf("%s: the image takes %g s, but %g s in training", name, got, image)
		}
	}
}

func TestStepsIncludeTheTowersBackwardPass(t *testing.T) {
	s := shallowSearch(t, 512, 1)
	imageSeconds := func(train bool) float64 {
		s.Base.Images = fsdp.Images{MaxTokens: 256, Vision: smallVision, Train: train}
		without := Workload{}.Replay(mustPlan(t, s.Base), s.Hardware, s.RanksPerNode).Step
		s.Base.Images.RowShare = 0.5
		return Workload{}.Replay(mustPlan(t, s.Base), s.Hardware, s.RanksPerNode).Step - without
	}
	// It adds one or two forward passes, and a backward pass of twice their work.
	if ratio := imageSeconds(true) / imageSeconds(false); ratio < 3 || ratio > 6 {
		t.Errorf("training the tower makes an image take %.1f times as long", ratio)
	}
}
