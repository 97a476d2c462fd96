package data

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

const chatMLTemplate = `{% for m in messages %}{{ '<|im_start|>' + m.role + '\n' + m.content + '<|im_end|>\n' }}{% endfor %}` +
	`{% if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif %}`

const renderedLot = `<|im_start|>system\nBe brief.<|im_end|>\n<|im_start|>user\nSay who has bought the lot.\nLot %d?<|im_end|>\n<|im_start|>assistant\n`

// lots returns settings that read the same 60 questions in each layout and objective.
func lots(t *testing.T, extra string) map[string]Settings {
	file := func(format string) Settings {
		var content strings.Builder
		for i := range 60 {
			fmt.Fprintf(&content, format+"\n", i)
		}
		if extra != "" {
			fmt.Fprintf(&content, strings.ReplaceAll(format, "Sold", extra)+"\n", 0)
		}
		s := rowSettings(t, "a.jsonl", content.String())
		s.Holdout, s.SequenceLength = 0.3, 256
		return s
	}
	const question = `"Say who has bought the lot.\nLot %d?"`
	all := map[string]Settings{
		"plain":    file(`{"prompt": ` + question + `, "completion": "Sold."}`),
		"chats":    file(`{"messages": [{"role": "user", "content": ` + question + `}, {"role": "assistant", "content": "Sold."}]}`),
		"pairs":    file(`{"prompt": ` + question + `, "chosen": "Sold.", "rejected": "No."}`),
		"grpo":     file(`{"prompt": [{"role": "user", "content": `+question+`}], "answer": "Sold."}`).ForPrompts(8, ""),
		"rendered": file(`{"prompt": "` + renderedLot + `", "completion": "Sold."}`),
		"text":     file(`{"text": "` + renderedLot + `Sold.<|im_end|>\n"}`),
	}
	pairs, byPrompt, worded := all["pairs"], all["chats"], all["chats"]
	pairs.Rows, byPrompt.HoldoutBy = rowdecode.PreferenceRows, HoldoutByPrompt
	worded.System, worded.Instruction = "Be kind.", "Sort."
	all["pairs"], all["by prompt"], all["worded"] = pairs, byPrompt, worded
	return all
}

// heldOutLines returns the lines of the held-out rows among the first 60.
func heldOutLines(d *Data) (lines []string) {
	if d.Prompts != nil {
		for _, p := range d.Prompts.HeldOut {
			lines = append(lines, filepath.Base(p.Where))
		}
	}
	for i := 0; d.Prompts == nil && i < 60; i++ {
		if d.held.Has(i) {
			lines = append(lines, fmt.Sprint("a.jsonl:", i+1))
		}
	}
	return slices.Sorted(slices.Values(slices.DeleteFunc(lines, func(line string) bool { return line == "a.jsonl:61" })))
}

func TestOneSplitForAllObjectives(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, chatMLTemplate)}
	d, _ := openLogged(t, lots(t, "")["chats"], o)
	want := heldOutLines(d)
	if len(want) < 10 {
		t.Fatalf("only %q are held out", want)
	}
	for _, extra := range []string{"", "Sold", "Kept"} { // the last row repeats the first, or its prompt
		for name, s := range lots(t, extra) {
			if d, _ := openLogged(t, s, o); !slices.Equal(heldOutLines(d), want) {
				t.Errorf("%s, with the extra answer %q: held out %q, want %q", name, extra, heldOutLines(d), want)
			}
		}
	}
}

func TestHistoryKeepsTrainedPromptsOutOfScores(t *testing.T) {
	tok := baseTokenizer(t, chatMLTemplate)
	all := lots(t, "")
	for first, s := range all {
		earlier, _ := openLogged(t, s, Options{Tokenizer: tok})
		unseen := heldOutLines(earlier)
		for second, s := range all {
			s.Seed = 1
			alone, _ := openLogged(t, s, Options{Tokenizer: tok})
			want := slices.DeleteFunc(heldOutLines(alone), func(line string) bool { return !slices.Contains(unseen, line) })
			d, _ := openLogged(t, s, Options{Tokenizer: tok, History: earlier.History()})
			if got := heldOutLines(d); !slices.Equal(got, want) || d.Seen().Seen == 0 || d.Stats.TrainTokens != alone.Stats.TrainTokens {
				t.Errorf("%s after %s: held out %q, want %q; %+v", second, first, got, want, d.Seen())
			}
		}
		task := all["chats"]
		task.Seen = &SeenFilter{History: earlier.History()}
		questions := 0
		for _, err := range (QuestionReader{}).Read(t.Context(), task, tok) {
			questions++
			if err != nil {
				t.Fatal(err)
			}
		}
		if questions != len(unseen) {
			t.Errorf("a task after %s has %d questions, want %d", first, questions, len(unseen))
		}
	}
}

func TestHistoryFindsRewordedRows(t *testing.T) {
	tok := baseTokenizer(t, chatMLTemplate)
	// chats takes alternating requests and answers, in which # and % are a row's own words.
	chats := func(messages ...string) Settings {
		var content strings.Builder
		for i := range 20 {
			words := strings.NewReplacer("#", fmt.Sprintf("%c%d is in %x", 'a'+i, i, 31*i), "%", fmt.Sprint(i, " more"), "~", []string{"Hi", "Hey", "Yo"}[i%3])
			var row []string
			for n, m := range messages {
				row = append(row, fmt.Sprintf(`{"role": %q, "content": %q}`, []string{"user", "assistant"}[n%2], words.Replace(m)))
			}
			fmt.Fprintf(&content, `{"messages": [%s]}`+"\n", strings.Join(row, ", "))
		}
		s := rowSettings(t, "a.jsonl", content.String())
		s.Holdout, s.SequenceLength = 0, 256
		return s
	}
	rows := func(format string) Settings {
		var content strings.Builder
		for i := range 20 {
			fmt.Fprintf(&content, format+"\n", fmt.Sprintf("%c%d is in %x", 'a'+i, i, 31*i))
		}
		s := rowSettings(t, "a.jsonl", content.String())
		s.Holdout, s.SequenceLength = 0, 256
		return s
	}
	const followUp = `{"messages": [{"role": "user", "content": "TEXT"}, {"role": "user", "content": "Which class is that?"}, ` +
		`{"role": "assistant", "content": "A"}]}`
	twoMessages := func(text string) Settings { return rows(strings.Replace(followUp, "TEXT", text, 1)) }
	for name, c := range map[string]struct {
		trained, scored Settings
		seen            int
	}{
		"added instruction":    {chats("#", "A"), chats("#\nAnswer with a letter.", "A"), 20},
		"removed instruction":  {chats(`Label "#".`, "A"), chats("#", "A"), 20},
		"other instruction":    {chats("Label this: #", "A"), chats("Which class?\n\n#\nReply:", "A"), 20},
		"added JSON":           {chats("# \"É\"\nso", "A"), chats(`{"text": "# \"\u00c9\"\nso"}`, "A"), 20},
		"escaped first letter": {chats("é#", "A"), chats(`{"text": "\u00e9#"}`, "A"), 20},
		"removed JSON":         {chats(`{"text": "# \u0026 so", "lang": "en"}`, "A"), chats("# & so", "A"), 20},
		"later turn":           {chats("%", "B", "#", "A"), chats("#", "A"), 20},
		"other task":           {chats("Label this: #", "A"), chats("Translate: #", "Z"), 20},
		"several instructions": {chats("#", "A"), chats("~, label this: #", "A"), 20},
		"short lines":          {chats("Name it.\n%", "A"), chats("%\nSort it.", "A"), 20},
		"short inputs":         {chats("Is % than 9?", "A"), chats("Count % sheep.", "A"), 0},
		"other rows":           {chats("Label this: #", "A"), chats("Label this: %", "A"), 0},
		"plain text":           {rows(`{"text": "Q: %s A:red"}`), rows(`{"prompt": "Q: %s A:", "completion": "red"}`), 20},
		"plain text, a chat":   {rows(`{"text": "%s\nA"}`), chats("#", "A"), 20},
		"other plain text":     {rows(`{"text": "Not %s\nA"}`), chats("#", "A"), 0},
		"other case":           {chats("# and #", "A"), chats("# AND #", "A"), 20},
		"minus sign":           {chats("% or less", "A"), chats("-% or less", "A"), 0},
		"same last message":    {twoMessages("%s"), twoMessages("%[1]s, not %[1]s"), 0},
		"added message":        {chats("#", "A"), twoMessages("%s"), 20},
		"greetings":            {chats("~", "Hello.", "#", "A"), chats("~", "Hello.", "%", "A"), 0},
		"same follow-up":       {chats("#", "A", "Sure?", "Yes."), chats("%", "A", "Sure?", "Yes."), 0},
	} {
		earlier, _ := openLogged(t, c.trained, Options{Tokenizer: tok})
		c.scored.Seen = &SeenFilter{History: earlier.History(), Keep: true}
		for _, err := range (QuestionReader{}).Read(t.Context(), c.scored, tok) {
			if err != nil {
				t.Fatal(err)
			}
		}
		if got := c.scored.Seen; got.Seen != c.seen || got.Rows != 20 {
			t.Errorf("%s: %d of %d rows count as trained, want %d", name, got.Seen, got.Rows, c.seen)
		}
	}
}

func TestHistoryFindsTheTrainedTailOfATextFile(t *testing.T) {
	tok := baseTokenizer(t, chatMLTemplate)
	var book strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&book, "Line %d of the book.\n", i)
	}
	s := rowSettings(t, "book.txt", book.String())
	for holdout, seen := range map[float64]int{0: 1, 0.1: 1, 0.2: 0} {
		s.Holdout = holdout
		earlier, _ := openLogged(t, s, Options{Tokenizer: tok})
		s.Holdout = 0.2
		if d, _ := openLogged(t, s, Options{Tokenizer: tok, History: earlier.History()}); d.Seen().Seen != seen {
			t.Errorf("after a holdout of %v, %d tails count as trained, want %d", holdout, d.Seen().Seen, seen)
		}
	}
	s.Holdout = 0
	earlier, _ := openLogged(t, s, Options{Tokenizer: tok})
	for _, edited := range []string{"Chapter 1\n" + book.String(), strings.ReplaceAll(book.String(), "\n", "\r\n") + "The end."} {
		s := rowSettings(t, "edited.txt", edited)
		s.Holdout = 0.2
		if d, _ := openLogged(t, s, Options{Tokenizer: tok, History: earlier.History()}); d.Seen().Seen != 1 {
			t.Errorf("the tail of %.30q counts as new", edited)
		}
	}
}

func TestHistoryOfAllRowsLeavesNothingToScore(t *testing.T) {
	tok := baseTokenizer(t, chatMLTemplate)
	all := lots(t, "")
	whole := all["chats"]
	whole.Holdout = 0
	earlier, _ := openLogged(t, whole, Options{Tokenizer: tok})
	for name, s := range all {
		if d, _ := openLogged(t, s, Options{Tokenizer: tok, History: earlier.History()}); heldOutLines(d) != nil {
			t.Errorf("%s: held out %q", name, heldOutLines(d))
		}
	}
	whole.Seen = &SeenFilter{History: earlier.History()}
	var last error
	for _, last = range (QuestionReader{}).Read(t.Context(), whole, tok) {
	}
	if !errors.Is(last, ErrAllSeen) {
		t.Errorf("the task ends with %v", last)
	}
}

func TestRequestsHaveThePromptsOfRenderedRows(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, chatMLTemplate)}
	all := lots(t, "")
	for name, system := range map[string]string{"chats": "", "grpo": "", "rendered": "Be brief.", "text": "Be brief."} {
		d, _ := openLogged(t, all[name], o)
		if got := d.Instruction(); d.Requests().System != system || got.Before != "Say who has bought the lot.\n" || got.After != "" {
			t.Errorf("%s: the system prompt is %q, and the instruction %q", name, d.Requests().System, got)
		}
	}
}
