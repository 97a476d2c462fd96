package preflight

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
)

func TestWriteDecoding(t *testing.T) {
	hd := imagefeed.Decoding{ClipPixels: 4e9, FramePixels: 1920 * 1080, Share: 0.5}
	for stepSeconds, wantNote := range map[float64]bool{0: false, 2: true, 30: false} {
		var out strings.Builder
		writeDecoding(&out, hd, 4, stepSeconds)
		if got := out.String(); !strings.Contains(got, "20 CPU-seconds per step") || strings.Contains(got, "has 10.0 free cores") != wantNote {
			t.Errorf("a step of %v s gives:\n%s", stepSeconds, got)
		}
	}
}
