package losswatch

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestRewardWatch(t *testing.T) {
	metrics := func(reward, tied, cutOff float64) record.Metrics {
		return record.Metrics{"reward": reward, "frac_reward_zero_std": tied, "completions/clipped_ratio": cutOff}
	}
	healthy := metrics(0.3, 0.75, 0.8)
	for _, c := range []struct {
		metrics         record.Metrics
		from, to, steps int // the other steps are healthy
		want            string
	}{
		{healthy, 1, 100, 100, ""},
		{metrics(0, 1, 0), 1, 2, 100, "all_wrong@2"},
		{metrics(0, 1, 0), 1, 1, 1, "all_wrong@1"},
		{metrics(1, 1, 0), 60, 100, 100, "all_right@96"},
		{metrics(1, 1, 0), 70, 75, 100, ""},
		{metrics(0.5, 1, 0), 1, 2, 100, "tied@2"},
		{metrics(7, 1, 0), 1, 2, 100, "tied@2"},
		{metrics(0.5, 0, 1), 1, 2, 100, "cut_off@2"},
		{record.Metrics{}, 1, 2, 100, "unscored@2"},
		{record.Metrics{"reward": 0, "frac_advantage_zero": 1}, 1, 2, 100, "all_wrong@2"}, // of an episode function
		{record.Metrics{"frac_advantage_zero": 0}, 1, 2, 100, ""},                         // it scores only calls
	} {
		w, got := RewardWatch{Groups: 8, Score: "reward"}, ""
		for step := 1; step <= c.steps; step++ {
			m := healthy
			if c.from <= step && step <= c.to {
				m = c.metrics
			}
			for _, warning := range w.Step(step, c.steps, m) {
				got += fmt.Sprintf("%s@%d", warning.Kind, warning.Step)
			}
		}
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
