package trained

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

func TestInstructionIsCutOutOfTemplates(t *testing.T) {
	for _, c := range []struct{ prompt, completion, instruction, restOfPrompt string }{
		{"Sort:\n\n{{ ticket }}", "{{ label }}", "Sort:", "{{ ticket }}"},
		{"Sort:\n\n{{ a }}\n\n{{ b }}", "{{ label }}", "Sort:", "{{ a }}\n\n{{ b }}"},
		{"Q {{ ticket }} A:", " {{ label }}", "Q {{ prompt }} A: {{ answer }}", "{{ ticket }}"},
		{`{{ ["Say \"a\":", a, b] | paragraphs }}`, "{{ label }}", `Say "a":`, "{{ [a, b] | paragraphs }}"},
		{"Sort:\n\n{{ prompt }}", "{{ completion }}", "Sort:", ""},
		{"", `{{ ["Sort:", messages] | chat }}`, "Sort:", ""},
		{"{{ prompt }}", "{{ completion }}", "", "{{ prompt }}"},
	} {
		s := data.Settings{Template: rowdecode.Template{Prompt: c.prompt, Completion: c.completion}}
		instruction, rest := sharedInstruction(s).String(), withoutInstruction(s.Template)
		if instruction != c.instruction || rest.Prompt != c.restOfPrompt || rest.IsSet() != (c.restOfPrompt != "") {
			t.Errorf("%+v: got %q and %+v", c, instruction, rest)
		}
		s.Instruction = instruction
		if sharedInstruction(s).String() != instruction {
			t.Errorf("%+v: the key and the template give %q together", c, sharedInstruction(s))
		}
	}
}
