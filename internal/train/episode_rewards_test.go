package train

import (
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// agentWorkWith is agentWork with more Python code. file is the start of the entries that name it.
func agentWorkWith(t *testing.T, code string, replacements ...string) (w Work, file string) {
	w = agentWork(t, "qwen3", append(replacements, "class Counter:", code+"\nclass Counter:")...)
	return w, strings.TrimSuffix(w.Train.GRPO.EnvironmentFactory, "Counter")
}

func TestEpisodeReachesRewardsAsInTheirTrainers(t *testing.T) {
	testtier.Long(t)
	w, file := agentWorkWith(t, `
def verl(solution_str, extra_info):
    calls = solution_str.count("<tool_call>")
    assert solution_str.count("=") == calls and extra_info["num_turns"] == 2 + 2 * calls and "<|im" not in solution_str
    return calls
class ORM: pass
class Swift(ORM):
    def __call__(self, completions, messages, **_):
        assert set(completions) <= {"ok", "no"} and [chat[-1]["content"] for chat in messages] == completions
        return [sum(m["role"] == "tool" for m in chat) for chat in messages]
`)
	w.Train.Steps = 1
	w.Train.GRPO.Rewards = []string{file + "verl", file + "Swift"}
	a := trainAgent(t, w, randomCalls)
	calls := a.metric("tools/call_frequency")
	for name, trainer := range map[string]string{"verl": "verl", "Swift": "ms-swift"} {
		if got := a.metric("rewards/" + name + "/mean"); calls == 0 || !(math.Abs(got-calls) < 1e-9) || a.RewardConventions[name] != trainer {
			t.Errorf("%s is called as in %s and counts %g calls, want %g", name, a.RewardConventions[name], got, calls)
		}
	}
}
