package initconfig

import (
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestInitListsRewardPackages(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "r.py", "import re, numpy, word2number, in_house\ndef f(completions): ...")
	for set, want := range map[string][]string{"train.seed=1": {"word2number"}, "train.grpo.reward_packages=word2number==1.1": {"word2number==1.1"}} {
		cfg, steps, err := initGRPO(t, repeatRow(sumRow, 10), Options{Rewards: []string{"r.py:f"}, Set: []string{set}})
		must(t, err)
		got := cfg.Train.GRPO.RewardPackages
		if !slices.Equal(got, want) || strings.Count(steps, "which a cluster may lack") != 1 ||
			!strings.Contains(steps, "r.py imports in_house") {
			t.Errorf("--set %s: got the packages %q, want %q; the next steps are:\n%s", set, got, want, steps)
		}
	}
}
