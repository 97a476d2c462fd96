package initconfig

import (
	"strings"
	"testing"
)

func TestNoteNamesAbsolutePathOfAnyInput(t *testing.T) {
	for _, key := range []string{"data.path", "data.validation", "train.task.path", "data.tokenizer", "train.lora.base_model"} {
		c := advisor{newDraft(Options{})}
		c.binding.Set(key + "=/x/b")
		c.notePaths()
		if len(c.Notes) != 1 || !strings.HasPrefix(c.Notes[0], "/x/b is absolute") {
			t.Errorf("%s: got the notes %q", key, c.Notes)
		}
	}
}
