package data

import (
	"iter"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestUnansweredRowsAreIndependent(t *testing.T) {
	const chatPrompt = "user:q" + eot + "\nassistant:"
	rows := []struct{ json, prompt string }{ // a bad row has no prompt
		{`{"prompt": "q"}`, "q"},
		{`{"question": "q", "answer": 1}`, "q"},
		{`{"instruction": "q"}`, chatPrompt},
		{`{"messages": [{"role": "user", "content": "q"}]}`, chatPrompt},
		{`{"messages": []}`, ""},
		{`{"other": "q"}`, ""},
	}
	for range rows {
		rows = append(rows[1:], rows[0])
		var file strings.Builder
		for _, row := range rows {
			file.WriteString(row.json + "\n")
		}
		s := fixture(t, testTemplate, "a.jsonl", file.String())
		tok, err := loadTokenizer(s, nil)
		must(t, err)
		n := 0
		for q, err := range (QuestionReader{Unanswered: true}).Read(t.Context(), s, tok) {
			if want := rows[n].prompt; q.Prompt != want || (err != nil) != (want == "") {
				t.Errorf("%s after %s: got %q, %v; want %q", rows[n].json, rows[0].json, q.Prompt, err, want)
			}
			n++
		}
		if n != len(rows) {
			t.Errorf("after %s: read %d of %d rows", rows[0].json, n, len(rows))
		}
	}
}

func TestToolTurnsFollowTheTrueHistory(t *testing.T) {
	const (
		template = "{{ tools | tojson if tools }}{% for m in messages %}{{ m.role }}:{{ m.content or '' }}{{ m.tool_calls | tojson if m.tool_calls }}" +
			eot + "{% endfor %}{{ 'assistant:' if add_generation_prompt }}"
		tools = `"tools":[{"type":"function","function":{"name":"weigh","parameters":{"type":"object","properties":{}}}}],`
		turns = `{"role":"user","content":"Weigh it."},{"role":"assistant","content":"Which?"},{"role":"user","content":"Lot 7."},` +
			`{"role":"assistant",WEIGHT"tool_calls":[{"name":"weigh","arguments":{"lot":7}}]},{"role":"tool","content":"3 kg"},{"role":"assistant","content":"Done."}]}`
		first, call, last = ", reply 1 Weigh it.>Which?", `, reply 2 Lot 7.>[{"name":"weigh","arguments":{"lot":7}}]`, ", reply 3 3 kg>Done."
	)
	for _, c := range []struct {
		head, weight string
		toolTurns    bool
		want         []string
	}{
		{tools + `"messages":[`, "", true, []string{first, call, last}},
		{`"messages":[{"role":"system","content":"<tools>[{\"name\": \"weigh\"}]</tools>"},`, "", true, []string{first, call, last}},
		{`"tools":"[]","messages":[`, "", true, []string{call, last}},
		{tools + `"messages":[`, `"weight":0,`, true, []string{first, last}},
		{tools + `"messages":[`, "", false, []string{" 3 kg>Done."}},
	} {
		s := fixture(t, template, "a.jsonl", "{"+c.head+strings.Replace(turns, "WEIGHT", c.weight, 1)+"\n")
		other := writeFiles(t, map[string]string{"b.jsonl": `{"prompt":"a","completion":"b"}`})
		training := s
		training.Path = []string{filepath.Join(other, "b.jsonl")}
		training.Validation = s.Path
		training.SequenceLength = 1024
		d, _ := openLogged(t, training, Options{})
		r := QuestionReader{Scored: true, ToolTurns: c.toolTurns}
		for name, questions := range map[string]iter.Seq2[Question, error]{
			"Read": r.Read(t.Context(), s, d.Tokenizer), "HeldOut": r.HeldOut(t.Context(), training, d),
		} {
			var got []string
			for q, err := range questions {
				must(t, err)
				history := strings.TrimSuffix(q.Prompt, eot+"assistant:")
				_, reply, _ := strings.Cut(q.Where, ".jsonl:1")
				got = append(got, reply+" "+history[strings.LastIndex(history, ":")+1:]+">"+q.Answer+q.ToolCalls)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("%s of %s%s: got %q, want %q", name, c.head, c.weight, got, c.want)
			}
		}
	}
}
