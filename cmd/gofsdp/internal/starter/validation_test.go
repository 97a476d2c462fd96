package starter

import (
	"strings"
	"testing"
)

func TestValidationFileNote(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	for _, name := range strings.Fields(`a/train.jsonl a/valid.jsonl a/test.jsonl b/ships_train.jsonl b/piers_dev.jsonl b/ships_test.jsonl
		c/train-v1.1.jsonl c/dev-v1.1.jsonl c/dev-v2.0.jsonl d/ships.jsonl d/val.jsonl e/ships.jsonl e/piers_val.jsonl e/dev.txt`) {
		writeFile(t, name, repeatRow(chatRow, 10))
	}
	for path, want := range map[string]string{
		"a/train.jsonl": "a/valid.jsonl", "a": "a/valid.jsonl", "a/test.jsonl": "", "b/ships_train.jsonl": "b/ships_test.jsonl",
		"c/train-v1.1.jsonl": "c/dev-v1.1.jsonl", "d/ships.jsonl": "d/val.jsonl", "e/ships.jsonl": "",
	} {
		if got := heldOutSibling(path, []string{path}); got != want {
			t.Errorf("%s: found %q, want %q", path, got, want)
		}
	}
	const flag = "data.validation=a/valid.jsonl"
	if _, steps, _ := initialize(t, "model", "a/train.jsonl"); !strings.Contains(steps, "--set "+flag) {
		t.Errorf("no note in:\n%s", steps)
	}
	if _, steps, err := initialize(t, "model", "a/train.jsonl", flag); err != nil || strings.Contains(steps, "is not used") {
		t.Errorf("%v, or a note in:\n%s", err, steps)
	}
}
