package runner

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testjson"
	"github.com/gofsdp/gofsdp/internal/testutil/testvideo"
)

func TestPyAVRunRecordsDamagedVideos(t *testing.T) {
	testvideo.Need(t)
	dir := t.TempDir()
	model, rows := filepath.Join(dir, "model"), filepath.Join(dir, "rows.jsonl")
	file := testvideo.Lossless(testvideo.File{Path: filepath.Join(dir, "a.mp4"), Width: 24, Height: 16, Rate: 8})
	for i := range 30 {
		frame, err := pixels.DecodeFrame(hubmodel.PNG(24, 16, uint64(i)), 24, 16)
		if err != nil {
			t.Fatal(err)
		}
		file.Frames = append(file.Frames, frame.Pix)
	}
	testvideo.Encode(t, file)
	content := []byte(readFile(t, file.Path))
	copy(content[len(content)/2:], bytes.Repeat([]byte{0xff, 0, 0, 0}, 1000))
	const row = `{"messages": [{"role": "user", "content": "<video>q"}, {"role": "assistant", "content": "a"}], "videos": ["a.mp4"]}`
	err := errors.Join(os.Mkdir(model, 0o777), hubmodel.WriteVL(model, "qwen2_5_vl"), hubmodel.AddImageSupport(model),
		os.WriteFile(file.Path, content, 0o666), os.WriteFile(rows, []byte(row), 0o666))
	if err != nil {
		t.Fatal(err)
	}
	r := mustTrain(t, testConfig(t, dir, "data.path=["+rows+"]", "data.include=[]", "data.tokenizer=model", "data.holdout=0",
		"data.sequence_length=128", "data.videos.frame_tokens=4", "train.steps=1", "train.batch=1", "train.warmup=0", "train.drift=false"))
	result, err := testjson.Read[record.Result](record.At(r.Dir).ResultFile())
	if err != nil {
		t.Fatal(err)
	}
	if d := r.Record.VideoDamage(); d.Clips != 1 || d.RepeatedFrames == 0 || result.Metrics["repeated_frames"] != float64(d.RepeatedFrames) {
		t.Errorf("run.json has %+v, and result.json %v", d, result.Metrics)
	}
	if !strings.Contains(readFile(t, r.Dir, "report.html"), "Decoding found damage in 1 video clip") {
		t.Error("the report omits the damage")
	}
}
