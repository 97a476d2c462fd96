package reward

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestGroundTruth(t *testing.T) {
	for _, c := range []struct{ row, answer, want string }{
		{`{"reward_model": {"ground_truth": {"target": 3}}, "answer": "other"}`, "other", `{"target": 3}`},
		{`{"reward_model": "{\"ground_truth\": 7}"}`, "7", `7`},
		{`{"reward_model": "{'ground_truth': '7'}"}`, "7", `"7"`},
		{`{"reward_model": {"style": "rule"}, "ground_truth": null, "answer": 0}`, "0", `0`},
		{`{"answer": "", "solution": "3 + 4\n#### 7"}`, "3 + 4\n#### 7", `"3 + 4\n#### 7"`},
		{`{"solution": [1,2]}`, "[1, 2]", `[1,2]`},
		{`{"solution": "72"}`, "72", `"72"`},
		{`{"target": "72"}`, "72", `"72"`},
		{`{"answer": ""}`, "", `""`},
		{`{}`, "", `null`},
	} {
		if got := (Completion{Row: c.row, Answer: c.answer}).groundTruth(); got != c.want {
			t.Errorf("%s: got %s, want %s", c.row, got, c.want)
		}
	}
}

func TestDescribeInput(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{"r.py": `
def trl(completions, level, **_): return [0]
def verl(solution_str, ground_truth): return ground_truth == "72"
`})
	s := open(t, Options{}, "r.py:trl", "r.py:verl", "pattern:<think>")
	c := Completion{
		Where: "q.csv:2", Prompt: `[{"role": "user", "content": "Sum?"}]`, Rendered: "Sum?<think>\n",
		Row: `{"id": 4, "level": null, "target": "72"}`, Text: "It is\n72", Transcript: "It is\n72", Answer: "72",
	}
	if got := scoresOf(t, s, 0, []Completion{c}); got != "[[0] [1] [1]]" {
		t.Errorf("got %s", got)
	}
	for i, want := range []string{
		`prompts[i] = [{"role":"user","content":"Sum?"}], completions[i] = [{"role": "assistant", "content": "It is\n72"}], level[i] = None, target[i] = "72"`,
		`solution_str = "It is\n72", ground_truth = "72", for the prompt [{"role":"user","content":"Sum?"}]`,
		`prompt = "Sum?<think>\n", reply = "It is\n72", answer = "72"`,
	} {
		if got := s.DescribeInput(i, c); !strings.HasPrefix(got, "q.csv:2: "+want+"; the rendered prompt ends with <think>") {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	c.Text = "\x1b" + strings.Repeat("é", 9000) + "end"
	if got := s.DescribeInput(2, c); len(got) > 700 || !strings.Contains(got, `éend"`) || strings.Contains(got, "\x1b") {
		t.Errorf("got %q", got)
	}
}

func TestVerlGroundTruthFollowsAnswerColumn(t *testing.T) {
	for row, want := range map[string]string{
		`{"answer": "A", "ground_truth": "B"}`:                         `"B"`,
		`{"answer": "lemon", "answer_idx": "A"}`:                       `"A"`,
		`{"reward_model": {"ground_truth": ["A"]}, "answer_idx": "A"}`: `["A"]`,
	} {
		if _, got := (convention{Trainer: verl}).inputs(Completion{Row: row, Answer: "A"}); got != want {
			t.Errorf("%s: got %s, want %s", row, got, want)
		}
	}
}
