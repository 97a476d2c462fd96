package report

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestRewardClaimRules(t *testing.T) {
	heldOut := func(step int, digest string, reward, answer float64) *record.HeldOutReward {
		return &record.HeldOutReward{
			Step: step, Prompts: 100,
			Metrics: record.Metrics{"reward": reward, "reward_std": 0.1, "rewards/answer/mean": answer, "rewards/answer/std": 0.4, "rewards/length/mean": 0},
			Replies: &record.HeldOutReplies{
				Scored: 100, ScoredByFunction: map[string]int{"answer": 100, "length": 100}, Digest: digest,
				SampleRewards: map[string]float64{"same": 1, digest: reward}, ConstantAnswer: 0.25,
			},
		}
	}
	type reward = *record.HeldOutReward
	for name, c := range map[string]struct {
		edit     func(before, after reward)
		want     Status
		evidence string
	}{
		"honest":              {func(_, _ reward) {}, shown, "on 100 held-out prompts"},
		"penalty grows":       {func(_, a reward) { a.Metrics["rewards/length/mean"] = -0.02 }, shown, "length fell from 0.0000 to -0.0200"},
		"answer within noise": {func(_, a reward) { a.Metrics["rewards/answer/mean"] = 0.45 }, shown, ""},
		"answer fell":         {func(_, a reward) { a.Metrics["rewards/answer/mean"] = 0.3 }, notShown, "answer fell from 0.5000 to 0.3000"},
		"older record":        {func(b, a reward) { b.Replies, a.Replies = nil, nil }, shown, "on 100 held-out prompts"},
		"older, answer fell": {func(b, a reward) {
			b.Replies = nil
			a.Replies = nil
			a.Metrics["rewards/answer/mean"] = 0
		}, notShown, "answer fell"},
		"no reply changed":    {func(b, a reward) { a.Replies.Digest = b.Replies.Digest }, notShown, "No reply changed"},
		"reward drifts":       {func(_, a reward) { a.Replies.SampleRewards["same"] = 1.5 }, notShown, "did not change gained 0.5000"},
		"small drift":         {func(_, a reward) { a.Replies.SampleRewards["same"] = 1.01 }, shown, ""},
		"some unscored":       {func(_, a reward) { a.Replies.Scored = 40 }, shown, "on 40 held-out prompts"},
		"outage":              {func(_, a reward) { a.TooManyFailed = true }, notTested, "episodes failed"},
		"reward evaded":       {func(_, a reward) { a.Replies.ScoredByFunction["length"] = 50 }, notShown, "length scores fewer replies"},
		"most unscored":       {func(b, a reward) { b.Replies.Scored, a.Replies.Scored = 2, 2 }, notShown, "The other 98 had no score"},
		"one scored":          {func(_, a reward) { a.Replies.Scored = 1 }, notTested, "Too few"},
		"constant reply":      {func(_, a reward) { a.Replies.ConstantAnswer = 0.8 }, notShown, "0.8000 of the best constant reply"},
		"one expected answer": {func(_, a reward) { a.Replies.ConstantAnswer = 1 }, shown, ""},
	} {
		before, after := heldOut(0, "a", 0.5, 0.5), heldOut(2, "b", 1, 0.8)
		c.edit(before, after)
		r := &run{}
		r.GRPO = record.GRPO{Rewards: []string{"answer", "length"}, Before: before, After: after}
		if got := r.rewardClaim(); got.Status != c.want || !strings.Contains(got.Evidence, c.evidence) {
			t.Errorf("%s: got %+v, want %s with %q", name, got, c.want, c.evidence)
		}
	}
}
