package initconfig

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const toolSource = `
import helper
def look(box: int):
    """Looks.

    Args:
        box: Its number.
    """
class Game:
    def reset(self, size, **row): return "x" * (10 + 3 * size)
    def get_reward(self): return 0
class Unscored:
    def reset(self): pass
class Silent(Game):
    def reset(self): pass
class Fragile(Game):
    def reset(self, size): return str(1 / (100 - size))
class Ending(Game):
    done = False
BOTH = {"a": Game}
`

func enterToolProject(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	template, err := os.ReadFile("../../examples/tools/template.jinja")
	must(t, err)
	enterTempDir(t)
	writeModel(t, "model", string(template))
	writeModel(t, "plain", chatML)
	writeFile(t, "e.py", toolSource)
	writeFile(t, "helper.py", "")
}

var sizeRows = repeatRow(`{"size": %d}`, 100) + `{"size": 100}`

// A token of the test's model is a byte.
func TestInitSizesEpisodes(t *testing.T) {
	testtier.Long(t)
	enterToolProject(t)
	cfg, steps, err := initGRPO(t, sizeRows, Options{Environment: "e.py:Game", Tools: []string{"e.py:look"}})
	must(t, err)
	g, longestReset := cfg.Train.GRPO, 10+3*100
	if !cfg.Train.UsesRewards() || len(g.Rewards) > 0 || g.EnvironmentFactory != "e.py:Game" ||
		!slices.Equal(g.Tools, []string{"e.py:look"}) || cfg.Data.Holdout == 0 {
		t.Errorf("got %+v", cfg)
	}
	if g.MaxPromptLength < 2*longestReset+80 || g.MaxPromptLength > 2*longestReset+200 ||
		g.MaxPromptLength+g.MaxCompletionLength > cfg.Data.SequenceLength {
		t.Errorf("a prompt has %d tokens, an episode %d and a sequence %d", g.MaxPromptLength, g.MaxCompletionLength, cfg.Data.SequenceLength)
	}
	if strings.Contains(steps, "before training") || !strings.Contains(steps, "--tool e.py:look --environment e.py:Game") {
		t.Errorf("the next steps are:\n%s", steps)
	}

	cfg, _, err = initGRPO(t, repeatRow(sumRow, 20), Options{
		Tools:   []string{"e.py:look"},
		Rewards: []string{"answer"},
		Set:     []string{"train.grpo.max_tool_calling_iterations=1"},
	})
	must(t, err)
	if g := cfg.Train.GRPO; g.MaxCompletionLength != smallModelLength+turnLength || g.MaxPromptLength < 100 || g.MaxPromptLength > 200 {
		t.Errorf("with one turn, a prompt has %d tokens and an episode %d", g.MaxPromptLength, g.MaxCompletionLength)
	}
}

func TestInitLetsEpisodesFailAndSuggestsDoneAttribute(t *testing.T) {
	testtier.Long(t)
	enterToolProject(t)
	const advice = "train.grpo.done_attribute=done"
	cfg, steps, err := initGRPO(t, sizeRows, Options{Environment: "e.py:Ending"})
	must(t, err)
	if g := cfg.Train.GRPO; g.MaxFailedEpisodes != 0.5 || g.DoneAttribute != "" || !strings.Contains(steps, "--set "+advice) {
		t.Errorf("got %+v and the next steps:\n%s", g, steps)
	}
	cfg, steps, err = initGRPO(t, sizeRows, Options{Environment: "e.py:Ending", Set: []string{advice}})
	must(t, err)
	if cfg.Train.GRPO.DoneAttribute != "done" || strings.Contains(steps, advice) || strings.Contains(steps, "before training") {
		t.Errorf("got %+v and the next steps:\n%s", cfg.Train.GRPO, steps)
	}
}

func TestInitDropsOutlierPromptsWithTools(t *testing.T) {
	testtier.Long(t)
	enterToolProject(t)
	rows := repeatRow(`{"prompt": "Task %d", "size": 1}`, 100) + `{"prompt": "` + strings.Repeat("long ", 500) + `", "size": 1}`
	cfg, steps, err := initGRPO(t, rows, Options{Environment: "e.py:Game", Tools: []string{"e.py:look"}, Set: []string{"data.long_rows=drop"}})
	must(t, err)
	if n := cfg.Train.GRPO.MaxPromptLength; n > 300 || cfg.Data.LongRows != "drop" || strings.Contains(steps, "before training") {
		t.Errorf("max_prompt_length is %d and long_rows %s, with the next steps:\n%s", n, cfg.Data.LongRows, steps)
	}
}

func TestInitWarnsOfOutlierResets(t *testing.T) {
	testtier.Long(t)
	enterToolProject(t)
	writeFile(t, "rows.jsonl", sizeRows+"\n"+`{"size": 1000}`)
	var log strings.Builder
	c, err := New(t.Context(), Options{
		Model: "model", Data: []string{"rows.jsonl"}, Environment: "e.py:Game",
	}, func(format string, args ...any) {
		fmt.Fprintf(&log, format+"\n", args...)
	})
	must(t, err)
	defer c.Close()
	if !strings.Contains(log.String(), "warning: rows.jsonl:102: reset returns 3010 tokens") {
		t.Errorf("the log is:\n%s", &log)
	}
}

func TestInitRejectsUnusableTools(t *testing.T) {
	testtier.Long(t)
	enterToolProject(t)
	for want, o := range map[string]Options{
		"--tool: needs a reward":                     {Tools: []string{"e.py:look"}},
		`--tool: "json": expected a local Python`:    {Tools: []string{"json"}},
		"--environment: cannot load e.py:Absent":     {Environment: "e.py:Absent"},
		"e.py:Unscored has no method get_reward":     {Environment: "e.py:Unscored"},
		"name its column with --prompt-column":       {Environment: "e.py:Silent"},
		`the column "environment" must be one of a`:  {Environment: "e.py:BOTH"},
		"repeat init with --chat-template":           {Environment: "e.py:Game", Tools: []string{"e.py:look"}, Model: "plain"},
		"--environment: selects GRPO, but --set mak": {Environment: "e.py:Game", Set: []string{"train.objective=sft"}},
	} {
		if _, _, err := initGRPO(t, sizeRows, o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %s", err, want)
		}
	}
}

func TestInitReportsToolsThatFailLocally(t *testing.T) {
	testtier.Long(t)
	enterToolProject(t)
	_, steps, err := initGRPO(t, sizeRows, Options{Environment: "e.py:Fragile"})
	if err != nil || !strings.Contains(steps, "reset of e.py:Fragile failed on rows.jsonl:101: ZeroDivisionError") {
		t.Errorf("got %v and the next steps:\n%s", err, steps)
	}
	writeFile(t, "helper.py", "import word2number, in_house")
	cfg, steps, err := initGRPO(t, sizeRows, Options{Environment: "e.py:Game"})
	must(t, err)
	g := cfg.Train.GRPO
	if !slices.Equal(g.RewardPackages, []string{"word2number"}) ||
		g.MaxPromptLength < defaults.AssumedAddedTokens || strings.Count(steps, "cannot load e.py:Game") != 1 {
		t.Errorf("got %+v and the next steps:\n%s", g, steps)
	}
}
