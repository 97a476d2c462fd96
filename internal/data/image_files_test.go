package data

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestImagePathsAndColumn(t *testing.T) {
	o, outside := imageOptions(t), filepath.Join(writeFiles(t, testImages), "A.png")
	for _, c := range []struct{ rows, column, paths, found string }{
		{pingRow + imageRow(`["C.png", "A.png"]`, "<image><image>", "a") + partsRow(`{"type": "image", "path": "B.png"}`), "", "A.png B.png C.png", "images"},
		{imageRow(`"A.png"`, "q", "a"), "", "", "images"},
		{imageRow(`"A.png"`, "q", "a"), "images", "A.png", "images"},
		{`{"instruction": "<image>", "output": "a", "image": "A.png"}`, "", "A.png", "image"},
		{`{"question": "q", "chosen": "a", "rejected": "b", "file_name": "B.png"}`, "file_name", "B.png", "file_name"},
		{imageRow(`["missing.png", "`+outside+`", "https://example.invalid/a.png", "data:;base64,AA"]`, "q", "a"), "images", "", ""},
		{`{"text": "a", "file_name": "a.jsonl"}`, "", "", ""},
	} {
		s := imageSettings(t, o, "a.jsonl", c.rows).ForImages("", 0)
		s.Images.Column = c.column
		paths := strings.ReplaceAll(strings.Join(s.ImagePaths(t.Context()), " "), filepath.Dir(s.Path[0])+"/", "")
		found, cause := s.FindImageColumn(t.Context())
		if paths != c.paths || found != c.found || (cause != nil) != strings.Contains(c.rows, "missing") {
			t.Errorf("%s: got the paths %q and the column %q (%v)", c.rows, paths, found, cause)
		}
		if has := s.HasImages(t.Context()); has != (c.paths != "" || c.column != "") {
			t.Errorf("%s: HasImages is %t", c.rows, has)
		}
	}
}

func TestMentionsImages(t *testing.T) {
	for row, want := range map[string]bool{
		turnsRow("An image of the damage, or an img tag?", "Images."): false,
		`{"prompt": "damage <image>"}`:                                true,
		`{"prompt": "\u003cimage\u003e"}`:                             true,
		partsRow(`{"type": "image_url", "image_url": "A.png"}`):       true,
		`{"messages": "[{\"content\": [{\"img\": \"A.png\"}]}]"}`:     true,
		`{"messages": "[{'content': [{'type': 'image'}]}]"}`:          true,
	} {
		if got := mentionsImages(file{path: rowSettings(t, "a.jsonl", row).Path[0]}); got != want {
			t.Errorf("%s: got %t", row, got)
		}
	}
}
