package runner

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/train"
)

func TestRecordOfEnvironmentRewards(t *testing.T) {
	s := train.Settings{Objective: "grpo", GRPO: grpo.Settings{EnvironmentFactory: "/a/shop.py:make"}}
	g := describeRewards(s, "", nil)
	if g.Rewards == nil {
		t.Fatal("the record is not that of a GRPO run")
	}
	for range 2 {
		addEnvironmentRewards(&g, record.Metrics{"reward": 1, "rewards/Shop/mean": 1, "rewards/Shop/std": 0})
	}
	if !slices.Equal(g.Rewards, []string{"Shop"}) || scoreMetric(g.Rewards) != "rewards/Shop/mean" {
		t.Errorf("got %q", g.Rewards)
	}
	for factory, same := range map[string]bool{"/b/shop.py:make": true, "/a/shop.py:other": false} {
		s.GRPO.EnvironmentFactory = factory
		if (describeRewards(s, "", nil).Fingerprint == g.Fingerprint) != same {
			t.Errorf("%s: the fingerprint should be the same: %v", factory, same)
		}
	}
}

func TestOnlyCorrectedInputsChangeRewardFingerprint(t *testing.T) {
	for _, c := range []struct {
		trainer, environment string
		changes              bool
	}{{"TRL", "e.py:E", false}, {"verl", "", false}, {"verl", "e.py:E", true}, {"ms-swift", "", true}} {
		s := train.Settings{Objective: "grpo", GRPO: grpo.Settings{Rewards: []string{"r.py:f"}, EnvironmentFactory: c.environment}}
		now := describeRewards(s, "", map[string]string{"f": c.trainer})
		if changed := now.Fingerprint != describeRewards(s, "", nil).Fingerprint; changed != c.changes {
			t.Errorf("%+v: got %v", c, changed)
		}
	}
}
