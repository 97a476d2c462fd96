package trained

import (
	"maps"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/checkpoint/usage"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

func TestInheritedMediaLimitsYieldToGivenOnes(t *testing.T) {
	var m Model
	m.Media = usage.Media{ImageTokens: 64, ImageMinTokens: 16, Videos: pixels.VideoLimits{FPS: 0.5, MaxFrames: 8, FrameTokens: 32}}
	for given, want := range map[string]map[string]string{
		"data.videos.fps=2":         {maxTokensKey: "64", minTokensKey: "16"},
		"data.images.max_tokens=4":  {minTokensKey: "4", "data.videos.fps": "0.5"},
		"data.images.min_tokens=99": {maxTokensKey: "99", "data.videos.fps": "0.5"},
	} {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Set("data.path=[rows.jsonl]")
		b.Set(given)
		want["data.videos.max_frames"], want["data.videos.frame_tokens"] = "8", "32"
		stage, err := m.Inherit(t.Context(), cfg, OpenKeys(cfg, cfg.Given(b.Sources())))
		if err != nil || !maps.Equal(stage.Values, want) {
			t.Errorf("with %s: got %v and error %v, want %v", given, stage.Values, err, want)
		}
	}
}

func TestTextLeadsMediaFollowsTheRequest(t *testing.T) {
	const image, text = `{"type": "image_url", "image_url": {"url": "x"}}`, `{"type": "text", "text": "Sort:\n\nrust"}`
	for content, want := range map[string]bool{"[" + image + "," + text + "]": false, "[" + text + "," + image + "]": true, `"Sort:\n\nrust"`: false} {
		request := `{"messages": [{"role": "system", "content": "Be brief."}, {"role": "user", "content": ` + content + `}]}`
		if got := textLeadsMedia(request, "Sort:\n\n"); got != want {
			t.Errorf("%s: got %t", content, got)
		}
	}
}
