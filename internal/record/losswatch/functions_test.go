package losswatch

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestFunctionWatch(t *testing.T) {
	// Each letter is a step, in which f gives only 0, only 1, varied scores (v) or None (-).
	metrics := map[rune]record.Metrics{
		'0': {"rewards/f/mean": 0, "rewards/f/std": 0}, '1': {"rewards/f/mean": 1},
		'v': {"rewards/f/mean": 0.5, "rewards/f/std": 0.5}, '-': {},
	}
	for _, c := range []struct {
		steps     string
		satisfied map[string]float64
		varied    []string // before a resume
		want      string
		recorded  int
	}{
		{steps: "0000", want: "constant@2", recorded: 1},
		{steps: "1-11", want: "constant@2", recorded: 1},
		{steps: "0", want: "constant@1", recorded: 1},
		{steps: "----", want: "no_score@2", recorded: 1},
		{steps: "v111"},
		{steps: "0111"},
		{steps: "00v0", want: "constant@2 withdrawn@3"},
		{steps: "--v-", want: "no_score@2 withdrawn@3"},
		{steps: "--00", want: "no_score@2 withdrawn@3 constant@3", recorded: 1},
		{steps: "0000", satisfied: map[string]float64{"f": 0}},
		{steps: "0000", satisfied: map[string]float64{"f": 1}, want: "constant@2", recorded: 1},
		{steps: "1111", varied: []string{"f"}},
	} {
		w, g := FunctionWatch{Groups: 8, Specs: []string{"r.py:f"}, Satisfied: c.satisfied}, record.GRPO{Rewards: []string{"f"}, Varied: c.varied}
		var events []string
		for i, step := range c.steps {
			found, withdrawn := w.Step(&g, i+1, len(c.steps), metrics[step], map[string]string{"f": "its input"})
			for range withdrawn {
				events = append(events, fmt.Sprint("withdrawn@", i+1))
			}
			for _, warning := range found {
				events = append(events, fmt.Sprintf("%s@%d", warning.Kind, warning.Step))
				if !strings.HasPrefix(warning.Message, "the reward f (r.py:f) never") || !strings.HasSuffix(warning.Message, "its input") {
					t.Errorf("%s: got %q", c.steps, warning.Message)
				}
			}
		}
		if got := strings.Join(events, " "); got != c.want || len(g.Warnings) != c.recorded {
			t.Errorf("%+v: got %q, and recorded %+v", c, got, g.Warnings)
		}
	}
}

func TestEpisodeThatScoresItsCallsMayReturnAConstant(t *testing.T) {
	for std, warnings := range map[float64]int{0: 1, 0.5: 0} {
		w, g := FunctionWatch{Groups: 16, Episode: "a.py:play"}, record.GRPO{Rewards: []string{"play"}}
		m := record.Metrics{"rewards/play/mean": 0, scoredCalls + "/mean": 0.5, scoredCalls + "/std": std}
		if found, _ := w.Step(&g, 1, 9, m, nil); len(found) != warnings {
			t.Errorf("a deviation of %g gives %+v", std, found)
		}
	}
}
