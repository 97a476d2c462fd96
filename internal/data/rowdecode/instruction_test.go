package rowdecode

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

func TestInstructionIsAddedOnce(t *testing.T) {
	for _, c := range []struct{ instruction, input, want string }{
		{"Sort:", "rust", "Sort:\n\nrust"},
		{"Sort:", "<image>Sort: rust", "<image>Sort: rust"},
		{"Sort:", "<image>\n<video>rust", "<image>\n<video>Sort:\n\nrust"},
		{"Sort:", chat.ImagePart("a") + "rust", chat.ImagePart("a") + "Sort:\n\nrust"},
		{"Sort:\n\n{{ prompt }}", "<image>rust", "Sort:\n\n<image>rust"},
		{"Name the card's intent.", "Hello. Name the card's intent.", "Hello. Name the card's intent."},
		{"Q {{ prompt }} A", "Quick DNA", "Q Quick DNA A"},
		{"Q {{ prompt }} A: {{ answer }}", "Q rust", "Q rust A:"},
		{"{{ prompt }}\nAnswer:", "rust", "rust\nAnswer:"},
		{"翻译{{ prompt }}", "翻译你好", "翻译你好"},
	} {
		i := ParseInstruction(c.instruction)
		if got := i.Apply(c.input); got != c.want || i.Apply(got) != got || i.String() != c.instruction {
			t.Errorf("%q is %+v, and turns %q into %q; want %q", c.instruction, []string{i.Before, i.After}, c.input, got, c.want)
		}
	}
}

func TestInstructionIsNoTemplate(t *testing.T) {
	for text, valid := range map[string]bool{"Q: {{ text }}": false, "{{ prompt }} {{ prompt }}": false, `Say {{"a": 1}} {{ prompt }}`: true} {
		if err := ParseInstruction(text).Check(); (err == nil) != valid {
			t.Errorf("%q: got %v", text, err)
		}
	}
}
