package initconfig

import (
	"strings"
	"testing"
)

func TestAnswerRewardMustFitMostRows(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	asks := func(request, answer string) string {
		return repeatRow(`{"question": "%d? `+request+`", "answer": `+answer+`}`, 12)
	}
	const tags, box, line = "Use <answer> tags.", `Use \\boxed{}.`, "End with 'Answer: X'."
	for rows, want := range map[string]string{
		asks(tags, `"fig"`) + asks(box, `"plum"`) + asks(line, `"pear"`): "ask for the answer in different forms",
		asks(tags, "1") + asks(box, "2") + asks(line, "3"):               "", // last_number reads all three
		asks("Which?", "1") + asks("Why?", "null"):                       "12 of 24 prompts have no answer",
	} {
		_, _, err := initGRPO(t, rows, Options{Rewards: []string{"answer"}})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
