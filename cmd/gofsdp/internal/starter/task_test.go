package starter

import (
	"strings"
	"testing"
)

func TestHeldOutTaskNeedsComparableAnswers(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", strings.Replace(chatML, "m.content", "(m.content or m.tool_calls | tojson)", 1))
	labels := repeatRow(`{"prompt": "Ship %d?", "completion": "yes"}`, 30) + repeatRow(`{"prompt": "Boat %d?", "completion": "no"}`, 30)
	for _, c := range []struct {
		rows string
		set  []string
		want bool
	}{
		{labels, nil, true},
		{labels, []string{"data.holdout=0"}, false},
		{labels, []string{"train.task.held_out=false"}, false},
		{labels, []string{"train.task.path=own.jsonl"}, false},
		{repeatRow(`{"prompt": "Ship %d?", "completion": {"pier": %[1]d}}`, 60), nil, true},
		{repeatRow(`{"messages": [{"role": "user", "content": "Ship %d?"}, {"role": "assistant", "content": null, "tool_calls": [{"name": "f"}]}]}`, 60), nil, true},
		{repeatRow(chatRow, 60), nil, false},
		{repeatRow(`{"text": "Ship %d is at the pier."}`, 60), nil, false},
	} {
		writeFile(t, "rows.jsonl", c.rows)
		if cfg, _, err := initialize(t, "model", "rows.jsonl", c.set...); err != nil || cfg.Train.Task.HeldOut != c.want {
			t.Errorf("%.70s with %v: held_out is not %v (%v)", c.rows, c.set, c.want, err)
		}
	}
}
