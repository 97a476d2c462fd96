package data

import "testing"

func TestReadingFindsSingularOrPluralMediaColumn(t *testing.T) {
	o := videoOptions(t, "qwen3_vl")
	for _, c := range []struct{ trained, cells, want string }{
		{"images", `"image": "x.png"`, "image"},
		{"image", `"images": ["x.png"]`, "images"},
		{"images", `"image": "y.png", "images": ["x.png"]`, "images"},
		{"photo", `"image": "x.png"`, "photo"},
		{"videos", `"video": "x.mp4"`, "video"},
		{"video", `"videos": ["x.mp4"]`, "videos"},
	} {
		s := imageSettings(t, o, "a.jsonl", `{"prompt": "Which?", "completion": "a", `+c.cells+"}\n")
		paths, isVideo := s.Path, c.trained[0] == 'v'
		s.Path, s.Images.Column = []string{"train.jsonl"}, c.trained
		if isVideo {
			s.Images.Column, s.Videos.Column = "", c.trained
		}
		r := s.ReadingOf(t.Context(), paths, FormatAuto, true).Settings
		if got := r.Images.Column + r.Videos.Column; got != c.want {
			t.Errorf("after training with %q, rows with %s are read with %q, want %q", c.trained, c.cells, got, c.want)
		}
	}
}
