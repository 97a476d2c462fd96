package data

import (
	"fmt"
	"strings"
	"testing"
)

func TestRowsWithoutTheirMediaAreRejected(t *testing.T) {
	const frames = `["A.png", "B.png"]`
	const withField = `{"messages": [{"role": "user", "content": "q", "image_urls": ["A.png"]}, {"role": "assistant", "content": "a"}]}`
	o := videoOptions(t, "qwen3_vl")
	for _, c := range []struct{ name, rows, column, want string }{
		{"message field", withField + "\n", "", "its tag or field"},
		{"path between tags", turnsRow("<video>a.mp4</video>q", "a"), "", "its tag or field"},
		{"tag without an image", imageRow(`["A.png"]`, "<image>q", "a") + turnsRow("<image>r", "b"), "", "in 1 of 2 rows"},
		{"object of images", withColumns(turnsRow("q", "a"), `"image": {"a": "A.png", "b": "B.png"}`), "image.a", `set data.images.column to "image.a,image.b"`},
		{"embedded video", withColumns(turnsRow("q", "a"), `"video": {"bytes": "AAAA"}`), "", "cannot be embedded"},
		{"segment of a list", partsRow(`{"type": "video", "video": ` + frames + `, "video_start": 1}`), "", "selects no segment"},
		{"other segment keys", partsRow(`{"type": "video", "video": ` + frames + `, "start_time": 1}`), "", "selects no segment"},
		{"question about HTML", turnsRow("Does <video> go before <img src='logo.png'>?", "a"), "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := imageSettings(t, o, "a.jsonl", c.rows)
			s.Images.Column, s.MinKept = c.column, 0.95
			_, err := Open(t.Context(), s, o)
			if c.want == "" {
				must(t, err)
			} else {
				wantError(t, err, c.want)
			}
		})
	}
}

func TestAlpacaInputWithImagePathIsNotPrompted(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", `{"instruction": "q", "input": "A.png", "output": "a"}`+"\n")
	s.Images.Column = "input"
	d, _ := openLogged(t, s, o)
	if got := spellVideos(d, readWithEnds(d.Train, 0, 0).IDs); got != "[iiii]q" {
		t.Errorf("trained on %q", got)
	}
}

func TestBadRowCausesNoWarningOfUnreadImages(t *testing.T) {
	o := imageOptions(t)
	var log strings.Builder
	o.Log = func(format string, args ...any) { fmt.Fprintf(&log, format, args...) }
	_, err := Open(t.Context(), imageSettings(t, o, "a.jsonl", imageRow(`["A.png", "B.png"]`, "<image>q", "a")), o)
	wantError(t, err, "refer to 1 image")
	if strings.Contains(log.String(), "without the images") {
		t.Errorf("got %s", &log)
	}
}

func TestTimeSpansMustFitTheFrames(t *testing.T) {
	o := videoOptions(t, "qwen3_vl")
	for _, c := range []struct {
		fps     float64
		answers []string
		want    string
	}{
		{2, []string{"[10, 30]", "from 0 to 20 seconds"}, "10 to 30 for frames from 0.0 to 1.5 s"},
		{0.1, []string{"[10, 30]", "from 0 to 20 seconds"}, ""},
		{2, []string{"[0, 2]", "0.5 - 3"}, ""},
		{2, []string{"(100, 300)", "(200, 900)", "(700, 20)"}, ""},
		{2, []string{"20-30 people", "a cat", "a dog"}, ""},
	} {
		var rows strings.Builder
		for i, answer := range c.answers {
			rows.WriteString(videoRow(`["A.png", "B.png", "A.png", "B.png"]`, fmt.Sprint("<video>q", i), answer))
		}
		s := imageSettings(t, o, "a.jsonl", rows.String())
		s.Videos.FPS = c.fps
		_, err := Open(t.Context(), s, o)
		if c.want == "" {
			must(t, err)
		} else {
			wantError(t, err, c.want, AllowWrongUnit)
		}
	}
}
