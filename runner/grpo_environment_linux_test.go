package runner

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// writeEnvironment writes an environment whose reward comes from a module beside it, and returns the setting that uses it.
func writeEnvironment(t *testing.T, dir, module string) string {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	writeFile(t, filepath.Join(dir, "dice.py"), module)
	writeFile(t, filepath.Join(dir, "game.py"), `import dice
class Game:
    def reset(self): return "!"
    def get_reward(self): return dice.random()
`)
	return "train.grpo.environment_factory=" + filepath.Join(dir, "game.py:Game")
}

func TestGRPOTreatsEnvironmentAsRewardCode(t *testing.T) {
	testtier.Long(t)
	const module = "from random import random\n"
	configure, moved := grpoConfigs(t, "train.grpo.rewards=[]"), t.TempDir()
	from := "run.checkpoint.resume_from=" + interruptAt(t, configure(writeEnvironment(t, t.TempDir(), module)), 5).Dir
	same := mustTrain(t, configure(from, writeEnvironment(t, moved, module)))
	if g := same.Record.GRPO; !slices.Equal(g.Rewards, []string{"Game"}) || g.Digest == "" || g.Python == "" || g.Before.Step != 0 {
		t.Errorf("recorded %+v", g)
	}
	wantMatch(t, readFile(t, same.Dir, "model", "README.md"), `(?s)episodes in which it called tools.*reward function Game: `)

	edited := writeEnvironment(t, moved, module+"unused = 1\n")
	_, _, err := trainWithOutput(t, configure(from, edited))
	wantError(t, err, exit.Usage, "^train.grpo.environment_factory: their code .* has changed")
	allowed := mustTrain(t, configure(from, edited, "run.checkpoint.allow_changes=train.grpo.environment_factory"))
	if step := allowed.Record.GRPO.Before.Step; step != 5 {
		t.Errorf("the rewards are compared with step %d, want 5", step)
	}
}
