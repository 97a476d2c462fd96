package reward

import (
	"fmt"
	"io"
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// scoredGroup has a completion of one token, and an unscored one whose second token is a tool's result.
func scoredGroup() []Scored {
	return []Scored{
		{Completion: twoGroups[0], Reward: 2, ByFunction: []float64{1}, Advantage: 0.5, LogProbs: []float32{-1}, Entropies: []float32{3}},
		{
			Completion: twoGroups[1], Reward: math.NaN(), ByFunction: []float64{math.NaN()},
			LogProbs: []float32{-2, 9}, Entropies: []float32{4, 9}, Masked: []bool{false, true},
		},
	}
}

func TestAdvantagesArguments(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{"a.py": `
import random
def f(completions, n, rewards, rewards_by_function, advantages, logprobs, entropies, completion_mask, log_metric, **_):
    assert (completions, n, rewards, rewards_by_function) == (["1", "22"], [1, 1], [2, None], {"json": [1, None]})
    assert (advantages, logprobs, entropies) == ([0.5, 0], [[-1], [-2, 0]], [[3], [4, 0]])
    assert {type(x) for x in (rewards[0], advantages[1], logprobs[0][0], entropies[0][0])} == {float}
    assert completion_mask == [[1], [1, 0]]
    log_metric("draw", random.random())
    return [7, [-1, float("nan")]]
`})
	draw := func(s *Set, seed uint64) float64 {
		values, logged, err := s.Advantages(t.Context(), 0, seed, scoredGroup())
		check(t, err)
		if got := fmt.Sprint(values); got != "[[7] [-1 0]]" {
			t.Errorf("got %s", got)
		}
		return logged["draw"].Sum
	}
	first := open(t, Options{Advantages: "a.py:f"}, "json")
	second := open(t, Options{Advantages: "a.py:f", Rank: 1}, "json")
	if draw(first, 1) == draw(first, 2) || draw(first, 1) != draw(second, 1) {
		t.Error("random numbers must depend on the group's seed, and not on the rank")
	}
}

func TestAdvantagesFailuresNameRow(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{"a.py": "def f(result, **_): return eval(result[0])"})
	s := open(t, Options{Advantages: "a.py:f", Output: io.Discard}, "json")
	call := func(result string) error {
		group := scoredGroup()
		group[0].Row = fmt.Sprintf(`{"result": %q}`, result)
		_, _, err := s.Advantages(t.Context(), 0, 0, group)
		return err
	}
	const second = ` \(completion "22"\): it returned `
	for result, want := range map[string]string{
		"1 / 0":             ": ZeroDivisionError",
		"1":                 ": it returned 1; expected a list",
		"[1]":               ": it returned a list of length 1 for 2 completions",
		"[1, [1]]":          second + "a list of length 1 for 2 tokens",
		"[1, None]":         second + "None; expected a finite number$",
		"[1, float('nan')]": second + "nan",
		"[1, [1e39, 0]]":    second + `1e\+39`,
	} {
		wantError(t, call(result), "^the advantages function a.py:f failed on q.jsonl:1"+want)
	}
	s.options.SequenceRatios = true
	check(t, call("[1, 2]"))
	wantError(t, call("[1, [1, 1]]"), "sequence would average")
}
