package data

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestClassFolderJudgesFilesByContent(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	s := imageSettings(t, o, "a.jsonl", "")
	dir := filepath.Join(filepath.Dir(s.Path[0]), "classes")
	write := func(name, content string) {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
	}
	write("red/a.png", testImages["A.png"])
	write("red/b.jfif", testImages["B.png"])
	write("blue/download", testImages["C.png"])
	write("blue/Thumbs.db", "no image")
	s.Path, s.Images.Column = []string{dir}, "image"
	s.Template.Prompt, s.Template.Completion, s.Template.Chat = "Which?", "{{ label }}", true
	if d, log := openLogged(t, s, o); d.Stats.Images != 3 || !strings.Contains(log, "leaving out 1 file") {
		t.Errorf("got %+v, and the log %q", d.Stats, log)
	}
	write("blue/photo", "\x00\x00\x00\x1cftypavif")
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "blue/photo", "AVIF", "magick")
}
