package data

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

const wordingTemplate = `{% for m in messages %}{{ '<|im_start|>' + m.role + ' ' + m.content }}<|im_end|>{% endfor %}` +
	`{% if add_generation_prompt %}{{ '<|im_start|>assistant ' }}{% endif %}`

// heldOutRows returns the places of the held-out rows.
func heldOutRows(t *testing.T, s Settings, o Options) (places []string) {
	t.Helper()
	d, _ := openLogged(t, s, o)
	for q, err := range (QuestionReader{}).HeldOut(t.Context(), s, d) {
		if err != nil {
			t.Fatal(err)
		}
		places = append(places, q.Where)
	}
	slices.Sort(places)
	if len(places) < 5 {
		t.Fatalf("only %q are held out", places)
	}
	return places
}

func TestSplitIgnoresWording(t *testing.T) {
	var content strings.Builder
	for i := range 80 {
		fmt.Fprintf(&content, `{"q": "Lot %d?", "c": "Hall %d", "a": "Sold.", "b": "No."}`+"\n", i, i%7)
	}
	o := Options{Tokenizer: baseTokenizer(t, wordingTemplate)}
	base := rowSettings(t, "a.jsonl", content.String())
	base.Holdout, base.SequenceLength = 0.3, 256
	base.Template = rowdecode.Template{Prompt: "{{ c }}\n\n{{ q }}", Completion: "{{ a }}", Chat: true}
	byPrompt, plain, pairs := base, base, base
	byPrompt.HoldoutBy = HoldoutByPrompt
	plain.Template.Chat = false
	pairs.Rows = rowdecode.PreferenceRows
	pairs.Template.Completion, pairs.Template.Chosen, pairs.Template.Rejected = "", "{{ a }}", "{{ b }}"
	prompt := func(source string) func(*Settings) { return func(s *Settings) { s.Template.Prompt = source } }
	changes := map[string]func(*Settings){
		"system":      func(s *Settings) { s.System = "Be brief." },
		"instruction": func(s *Settings) { s.Instruction = "Sort." },
		"suffix":      func(s *Settings) { s.Instruction = "Q: {{ prompt }}\nA: {{ answer }}" },
		"template":    prompt("Place: {{ c }}\nQuestion: {{ q }}\nAnswer:\n"),
		"quoted":      prompt(`{{ 'It\'s {a}.' }}` + "\n\n{{ c }}\n\n{{ q }}"),
		"list":        prompt(`{{ ['Sort.', c, q] | paragraphs }}`),
	}
	for mode, s := range map[string]Settings{"rows": base, "prompts": byPrompt, "plain": plain, "pairs": pairs, "grpo": base.ForPrompts(8, "")} {
		want := heldOutRows(t, s, o)
		for name, change := range changes {
			if mode == "plain" && name == "system" { // it makes chats of the rows
				continue
			}
			worded := s
			change(&worded)
			if got := heldOutRows(t, worded, o); !slices.Equal(got, want) {
				t.Errorf("%s, %s: held out %q, want %q", mode, name, got, want)
			}
		}
		s.HoldoutHash = HoldoutHashInput
		want = heldOutRows(t, s, o)
		s.HoldoutHash = HoldoutHashFull
		if got := heldOutRows(t, s, o); !slices.Equal(got, want) {
			t.Errorf("%s: the full hash of rows without wording holds out %q, want %q", mode, got, want)
		}
		s.Instruction = "Sort."
		if slices.Equal(heldOutRows(t, s, o), want) {
			t.Errorf("%s: the full hash ignores the instruction", mode)
		}
	}
}

func TestRowsWithTheirOwnWordingStayWithDuplicates(t *testing.T) {
	const rows = 60
	var bare, worded, withSystem strings.Builder
	for i := range rows {
		prompt := fmt.Sprintf("Lot %d?", i)
		bare.WriteString(chatRow("user", prompt, "assistant", "Sold."))
		worded.WriteString(chatRow("system", "Be brief.", "user", "Sort.\n\n"+prompt, "assistant", "Sold."))
		withSystem.WriteString(chatRow("system", "Be brief.", "user", prompt, "assistant", "Sold."))
	}
	o := Options{Tokenizer: baseTokenizer(t, wordingTemplate)}
	s := rowSettings(t, "a.jsonl", bare.String()+worded.String())
	s.Holdout, s.System, s.Instruction = 0.3, "Be brief.", "Sort."
	both, _ := openLogged(t, s, o)
	// A later stage inherits this system prompt as data.system.
	s = rowSettings(t, "b.jsonl", withSystem.String())
	s.Holdout = 0.3
	firstStage, _ := openLogged(t, s, o)
	for i := range rows {
		if held := both.held.Has(i); both.held.Has(rows+i) != held || firstStage.held.Has(i) != held {
			t.Errorf("row %d is in another split than one of its copies", i)
		}
	}
}
