package config

import (
	"strings"
	"testing"
)

func TestNotesCommentOnKeysAndUnsetThem(t *testing.T) {
	b := Bind(new(Config))
	b.Set("train.batch=3")
	notes := map[string]Note{
		"train.batch":  {Unset: true},
		"train.lr":     {Unset: true, Comment: "is chosen later"},
		"train.warmup": {Comment: "first\n  seed: 9"},
	}
	yaml := string(b.MarshalNotes(notes))
	for _, line := range []string{"\n  # batch: 3\n", "\n  # lr is chosen later\n", `  # "first\n  seed: 9"` + "\n"} {
		if !strings.Contains(yaml, line) {
			t.Errorf("no %q in:\n%s", line, yaml)
		}
	}
	for _, text := range [][]byte{[]byte(yaml), b.TemplateNotes(notes)} {
		loaded := Bind(new(Config))
		loaded.Load("run.yaml", text)
		for key, source := range loaded.Sources() {
			if unset := source == (Source{}); unset != notes[key].Unset {
				t.Errorf("%s comes from %v", key, source)
			}
		}
	}
}
