package initconfig

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestHeldOutTaskNeedsAnswers(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", strings.Replace(chatML, "m.content", "(m.content or m.tool_calls | tojson)", 1))
	labels := repeatRow(`{"prompt": "Ship %d?", "completion": "yes"}`, 30) + repeatRow(`{"prompt": "Boat %d?", "completion": "no"}`, 30)
	for _, c := range []struct {
		rows string
		set  []string
		want string // the kind of answers, if the task is on
	}{
		{labels, nil, "labels"},
		{labels, []string{"data.holdout=0"}, ""},
		{labels, []string{"train.task.held_out=false"}, ""},
		{labels, []string{"train.task.path=own.jsonl"}, ""},
		{repeatRow(`{"prompt": "Ship %d?", "completion": {"pier": %[1]d}}`, 60), nil, "JSON"},
		{repeatRow(`{"messages": [{"role": "user", "content": "Ship %d?"}, {"role": "assistant", "content": null, "tool_calls": [{"name": "f"}]}]}`, 60), nil, "tool calls"},
		{repeatRow(`{"messages": [{"role": "user", "content": "Ship %d?"}, {"role": "assistant", "content": null, "tool_calls": [{"name": "f"}]},`+
			`{"role": "tool", "content": "3"}, {"role": "assistant", "content": "Ship %[1]d is at pier 3."}]}`, 60), nil, "tool calls"},
		{repeatRow(`{"prompt": "Ship %d?", "completion": "[%[1]d]"}`, 60), nil, "lists"},
		{repeatRow(`{"prompt": "Ship %d?", "completion": "It is at pier %[1]d."}`, 60), nil, "free text"},
		{repeatRow(`{"prompt": "Ship %d?", "completion": "It is at the pier."}`, 60), nil, ""},
		{repeatRow(`{"prompt": "Ship %d?", "chosen": "It is at pier %[1]d.", "rejected": "No."}`, 60), nil, ""},
		{repeatRow(`{"text": "Ship %d is at the pier."}`, 60), nil, ""},
	} {
		writeFile(t, "rows.jsonl", c.rows)
		written, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: c.set}, t.Logf)
		must(t, err)
		yaml := string(written.YAML())
		if strings.Contains(yaml, "held_out: true") != (c.want != "") || c.want != "" && !strings.Contains(yaml, "the answers are "+c.want) {
			t.Errorf("%.70s with %v: want a task for %q, got\n%s", c.rows, c.set, c.want, yaml)
		}
		written.Close()
	}
}
