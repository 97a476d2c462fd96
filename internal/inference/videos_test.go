package inference

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testvideo"
	"github.com/gofsdp/gofsdp/internal/train"
)

func TestPyAVInferenceWarnsOfADamagedVideo(t *testing.T) {
	testvideo.Need(t)
	dir := t.TempDir()
	noError(t, hubmodel.WriteVL(dir, "qwen2_5_vl"))
	noError(t, hubmodel.AddImageSupport(dir))
	file := testvideo.Lossless(testvideo.File{Path: filepath.Join(t.TempDir(), "a.mp4"), Width: 24, Height: 16, Rate: 2})
	for i := range 30 {
		frame, err := pixels.DecodeFrame(hubmodel.PNG(24, 16, uint64(i)), 24, 16)
		noError(t, err)
		file.Frames = append(file.Frames, frame.Pix)
	}
	testvideo.Encode(t, file)
	content, err := os.ReadFile(file.Path)
	noError(t, err)
	copy(content[len(content)/2:], bytes.Repeat([]byte{0xff, 0, 0, 0}, 1000))
	noError(t, os.WriteFile(file.Path, content, 0o666))

	var log strings.Builder
	m := modelOnCPU(t, dir)
	m.Log = func(format string, args ...any) { fmt.Fprintf(&log, format+"\n", args...) }
	prompt := Prompt{Text: "Which way?", Chat: true, Videos: []string{file.Path}}
	prompt.VideoSettings.FrameTokens = 4
	pass, err := m.PreparePrompt(t.Context(), prompt, train.Sample{Tokens: 1}, 0, nil, new(Reply))
	noError(t, err)
	err = pass.Execute(t.Context())
	if err != nil || !strings.Contains(log.String(), "chosen frames repeat the last good one") {
		t.Errorf("got the error %v, and the log %q", err, &log)
	}
}
