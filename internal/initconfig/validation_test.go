package initconfig

import (
	"strings"
	"testing"
)

func TestValidationFileNote(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	for name := range strings.FieldsSeq(`a/train.jsonl a/valid.jsonl a/test.jsonl b/ships_train.jsonl b/piers_dev.jsonl b/ships_test.jsonl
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
	if _, steps, err := initialize(t, "model", "a/train.jsonl", flag, "data.allow=leaked_rows"); err != nil || strings.Contains(steps, "is not used") {
		t.Errorf("%v, or a note in:\n%s", err, steps)
	}
}

func TestTestFileIsNotSuggestedForValidation(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	for _, split := range []string{"train", "test"} {
		writeFile(t, "chats/"+split+".jsonl", repeatRow(chatRow, 40))
		writeFile(t, "text/"+split+".txt", strings.Repeat("The ship left the pier at dawn.\n", 400))
	}
	const flag = "train.task.path=chats/test.jsonl"
	for path, want := range map[string]string{
		"chats/train.jsonl": "--set " + flag,
		"text/train.txt":    "text/test.txt is not used; score it with gofsdp eval",
	} {
		_, steps, err := initialize(t, "model", path)
		if err != nil || !strings.Contains(steps, want) || strings.Contains(steps, "data.validation") {
			t.Errorf("%s: %v, want only the advice %q in:\n%s", path, err, want, steps)
		}
	}
	if _, steps, err := initialize(t, "model", "chats/train.jsonl", flag); err != nil || strings.Contains(steps, "is not used") {
		t.Errorf("%v, or a note in:\n%s", err, steps)
	}
}
