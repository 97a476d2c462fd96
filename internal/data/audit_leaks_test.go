package data

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// chatRow returns a JSONL row from pairs of role and content.
func chatRow(parts ...string) string {
	var messages []map[string]string
	for i := 0; i < len(parts); i += 2 {
		messages = append(messages, map[string]string{"role": parts[i], "content": parts[i+1]})
	}
	row, _ := json.Marshal(map[string]any{"messages": messages})
	return string(row) + "\n"
}

func callRow(arguments string) string {
	return `{"messages": [{"role": "user", "content": "Q"}, {"role": "assistant", "tool_calls": [{"function": {"name": "f", "arguments": ` + arguments + `}}]}]}`
}

func TestLeakedRows(t *testing.T) {
	testtier.Long(t)
	const pair, alpaca = `{"prompt": "Key w:", "completion": " fog"}`, `{"instruction": "Key w:", "output": "fog"}`
	long := strings.Repeat("fog ", 10)
	exchange := func(system, answer string) string {
		return chatRow("system", system, "user", "Key w:", "assistant", answer)
	}
	for _, c := range []struct {
		name, train, held string
		template          rowdecode.Template
		task              TaskRows
		noChatTemplate    bool
		asHeldOut, asTask int // leaked rows; -1 if the rows cannot be used so
	}{
		{name: "same", train: pair, held: pair + "\n" + `{"prompt": "Key x:", "completion": " fog"}`, asHeldOut: 1, asTask: 1},
		{name: "CSV", train: pair, held: "id,completion,prompt\r\n7,fog ,Key  w:\r\n", asHeldOut: 1, asTask: 1},
		{name: "chat", train: exchange("Be brief.", "fog"), held: pair, asHeldOut: 1, asTask: 1},
		{name: "ShareGPT", train: alpaca, held: `{"conversations": [{"from": "human", "value": "Key w:"}, {"from": "gpt", "value": "fog"}]}`, asHeldOut: 1, asTask: 1},
		{name: "Alpaca with headings", train: alpaca, held: pair, noChatTemplate: true, asHeldOut: 1, asTask: 1},
		{name: "other answer", train: pair, held: `{"prompt": "Key w:", "completion": " elm"}`, asTask: 1},
		{name: "moved digit", train: `{"prompt": "1+1", "completion": "12"}`, held: `{"prompt": "1+11", "completion": "2"}`},
		{name: "document in system", train: exchange("A", "yes"), held: exchange("B", "yes")},
		{name: "long answer", train: exchange("A", long), held: exchange("B", long), asHeldOut: 1, asTask: 1},
		{name: "earlier turn", train: chatRow("user", "Key w:", "assistant", "fog", "user", "Thanks", "assistant", "Bye"), held: pair, asHeldOut: 1, asTask: 1},
		{name: "same ending", train: chatRow("user", "A", "assistant", "B", "user", "Thanks", "assistant", "Bye"), held: chatRow("user", "C", "assistant", "D", "user", "Thanks", "assistant", "Bye")},
		{name: "same call", train: callRow(`{"a": 1}`), held: callRow(`"{\"a\":1}"`), asHeldOut: 1, asTask: 1},
		{name: "other call", train: callRow(`{"a": 1}`), held: callRow(`{"a": 2}`), asTask: 1},
		{name: "text", train: `{"text": "one two"}`, held: `{"text": "one\ntwo\n"}`, asHeldOut: 1, asTask: -1},
		{name: "task in text", train: `{"text": "2+2=4"}`, held: `{"question": "2+2=", "answer": "4"}`, asHeldOut: -1, asTask: 1},
		{
			name: "task's own template", train: `{"q": "w", "a": "fog"}`, held: `{"q": "w", "a": "fog"}`, asHeldOut: 1, asTask: 1,
			template: rowdecode.Template{Text: "Q: {{ q }} A: {{ a }}"}, task: TaskRows{Prompt: "{{ q }}?", Answer: "{{ a }}"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			name := "held.jsonl"
			if c.name == "CSV" {
				name = "held.csv"
			}
			o := Options{Tokenizer: baseTokenizer(t, map[bool]string{false: turnTemplate}[c.noChatTemplate])}
			s, held := rowSettings(t, "a.jsonl", c.train), rowSettings(t, name, c.held).Path
			s.Template, s.SequenceLength = c.template, 128
			if strings.Contains(c.train, `"text"`) || c.template.Text != "" {
				s.SequenceLength = 2
			}
			check := func(got, want int, log, noun string) {
				if got != want || strings.Contains(log, noun) != (want > 0) {
					t.Errorf("%d leaked %ss, want %d; logged:\n%s", got, noun, want, log)
				}
			}
			// The only training row is left out if it has leaked.
			checkDefault := func(leaked int) {
				d, err := Open(t.Context(), s, o)
				if leaked > 0 {
					wantError(t, err, "without the 1 of 1 row that data.validation or train.task has too", AllowLeakedRows)
					return
				}
				must(t, err)
				must(t, d.Close())
			}
			plain, _ := openAllowed(t, s, o)
			o.Task = c.task
			if c.asTask >= 0 {
				o.Task.Path = held
				d, log := openAllowed(t, s, o)
				check(d.Stats.LeakedTask, c.asTask, log, "task row")
				checkDefault(c.asTask)
				if d.Fingerprint != plain.Fingerprint {
					t.Error("the check changed the data")
				}
			}
			s.Validation = held
			o.Task = (TaskRows{})
			if c.asHeldOut >= 0 {
				d, log := openAllowed(t, s, o)
				check(d.Stats.LeakedHeldOut, c.asHeldOut, log, "validation row")
				checkDefault(c.asHeldOut)
			}
		})
	}
}

// Exact copies stay in one split. Copies that differ in white space may not.
func TestLeakedHoldout(t *testing.T) {
	for _, space := range []string{"", " "} {
		var rows strings.Builder
		for i := range 50 {
			fmt.Fprintf(&rows, "{\"text\": \"row %d\"}\n{\"text\": \"row %[1]d%s\"}\n", i, space)
		}
		s := rowSettings(t, "a.jsonl", rows.String())
		s.Holdout, s.SequenceLength = 0.3, 4
		d, log := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, "")})
		want := 0
		for i := range 100 {
			if d.held.Has(i) && !d.held.Has(i^1) {
				want++
			}
		}
		if d.Stats.LeakedHeldOut != want || (want > 0) != (space != "") || strings.Contains(log, "warning") != (want > 0) {
			t.Errorf("space %q: %d leaked, want %d; logged:\n%s", space, d.Stats.LeakedHeldOut, want, log)
		}
	}
}

func TestLeakedTextFileInPieces(t *testing.T) {
	long := strings.Repeat("some words\n", pieceBytes/8)
	s := rowSettings(t, "a.txt", long)
	s.Validation = rowSettings(t, "b.txt", strings.ReplaceAll(long, "\n", "\r\n")).Path
	c, err := newCorpus(t.Context(), s, nil, nil)
	must(t, err)
	must(t, c.scan(t.Context(), digestOf{}))
	if c.scanned.LeakedHeldOut != 1 {
		t.Errorf("%d leaked documents", c.scanned.LeakedHeldOut)
	}
}
