package task

import "testing"

func TestSameAnswerReadsLlamaCalls(t *testing.T) {
	served := Verdict{Reply: "A", Answer: `<tool_call>{"name": "pick", "arguments": {"fruit": "fig"}}</tool_call>`}
	for fruit, want := range map[string]bool{"fig": true, "plum": false} {
		saved := Verdict{Reply: "B", Answer: `{"name": "pick", "parameters": {"fruit": "` + fruit + `"}}`}
		if served.SameAnswer(&saved) != want {
			t.Errorf("%s: the answers are the same: %v", fruit, !want)
		}
	}
}
