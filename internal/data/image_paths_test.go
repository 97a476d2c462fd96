package data

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func TestImagePathsAndFields(t *testing.T) {
	o := imageOptions(t)
	const reply = `, {"role": "assistant", "content": "a"}]}`
	for row, want := range map[string]string{
		imageRow(`["sub.png"]`, "<image>q", "a"):                                                             "<BBBB>q",
		imageRow(`["A.png"]`, "<image>q", "a"):                                                               "<AAAA>q",
		imageRow(`["sub"]`, "<image>q", "a"):                                                                 "<BBBB>q",
		`{"messages": [{"role": "user", "content": "q", "image": "A.png"}` + reply:                           "<AAAA>q",
		`{"messages": [{"role": "user", "content": "<image>q<image>", "images": ["B.png", "A.png"]}` + reply: "<BBBB>q<AAAA>",
	} {
		s := imageSettings(t, o, "a.jsonl", row)
		writeBeside(t, s, "images/sub.png", testImages["B.png"])
		writeBeside(t, s, "images/A.png", testImages["B.png"])
		if d, _ := openLogged(t, s, o); imagePrompts(t, d) != want {
			t.Errorf("%s: got %s, want %s", row, imagePrompts(t, d), want)
		}
	}
}

func TestHeldOutFolderUsesItsOwnImages(t *testing.T) {
	o := imageOptions(t)
	row := imageRow(`["0.png"]`, "<image>q", "a")
	dir := writeFiles(t, map[string]string{
		"train/a.jsonl": row, "train/scans/0.png": testImages["A.png"], "test/a.jsonl": row, "test/scans/0.png": testImages["B.png"],
		"val/a.jsonl": row,
	})
	for split, want := range map[string]string{"train": "<AAAA>q", "test": "<BBBB>q", "val": "<AAAA>q"} {
		s := imageSettings(t, o, "a.jsonl", row)
		s.Path = []string{filepath.Join(dir, split, "a.jsonl")}
		s.Images.Root = filepath.Join(dir, "train", "scans")
		if d, _ := openLogged(t, s, o); imagePrompts(t, d) != want {
			t.Errorf("%s: got %s, want %s", split, imagePrompts(t, d), want)
		}
	}
}

func TestAnnouncedPointInPromptIsConverted(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`["A.png"]`, "<image>What is at (2, 4)?", "a"))
	s.Images.Coordinates = "pixels"
	if d, _ := openLogged(t, s, o); !strings.Contains(imagePrompts(t, d), "(250, 500)") {
		t.Errorf("got %s", imagePrompts(t, d))
	}
	s = imageSettings(t, o, "a.jsonl", imageRow(`["A.png"]`, "<image>What is in x1=2, y1=4?", "a"))
	s.Images.Coordinates = "pixels"
	if _, err := Open(t.Context(), s, o); err == nil || !strings.Contains(err.Error(), "has no effect") {
		t.Errorf("unconverted coordinates: got %v", err)
	}
}

func TestHeldOutPairsOfTrainedImagesAreLeaked(t *testing.T) {
	o := imageOptions(t)
	o.Task.HeldOut = true
	var content strings.Builder
	for i := range 64 {
		content.WriteString(imageRow(fmt.Sprintf(`["%d.png", "%d.png"]`, i/8, i%8), "<image><image>q", "a"))
	}
	s := imageSettings(t, o, "a.jsonl", content.String())
	for i := range 8 {
		writeBeside(t, s, fmt.Sprintf("%d.png", i), string(hubmodel.PNG(8, 8, uint64(i))))
	}
	s.Holdout = 0.2
	if d, _ := openLogged(t, s, o); d.Stats.LeakedHeldOut == 0 || d.Stats.LeakedTask != d.Stats.TaskRows || d.Stats.TaskRows == 0 {
		t.Errorf("got %+v", d.Stats)
	}
}
