package report

import (
	"bytes"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/gofsdp/gofsdp/internal/record"
)

// grpoFiles returns a run whose held-out reward went from -0.5 to after, and to exported in the file.
func grpoFiles(t *testing.T, fingerprint string, after, exported float64) fstest.MapFS {
	heldOut := func(step int, reward float64) *record.HeldOutReward {
		return &record.HeldOutReward{Step: step, Prompts: 50, Metrics: record.Metrics{"reward": reward, "reward_std": 0.5}}
	}
	f := newFixture()
	f.steps = 2
	f.Figures.HeldOutLoss = record.Value[float64]{}
	f.Figures.HeldOutReward = record.Known(after)
	f.GRPO = record.GRPO{
		Rewards:     []string{"f"},
		Fingerprint: fingerprint,
		Before:      heldOut(0, -0.5),
		After:       heldOut(2, after),
		Exported:    heldOut(2, exported),
	}
	files := f.files(t)
	files[metricsFile].Data = []byte("step,reward,rewards/f/mean,loss,tokens_per_second\n1,-0.5,-0.5,0,100\n2,-0.25,-0.25,-0.01,100\n")
	return files
}

func TestRewardClaim(t *testing.T) {
	for exported, want := range map[float64]Status{-0.3: shown, -0.31: notShown, -1: notShown} { // the interval is ±0.196
		r := reportOf(t, grpoFiles(t, "a", 0, exported))
		c := r.run.learningClaim()
		charts := r.run.learningCharts()
		if c.Status != want || r.Results[0].Name != "eval_reward" || charts[0].Title != "reward" || len(charts[1].Curves) != 1 {
			t.Errorf("%v: claim %+v, results %+v, charts %+v", exported, c, r.Results, charts)
		}
	}
}

func TestRewardsAreComparedByFingerprint(t *testing.T) {
	printed := func(doc Document) string {
		var out bytes.Buffer
		must(t, Print(&out, doc, "text"))
		return out.String()
	}
	a := grpoFiles(t, "a", -0.5, 0)
	b := grpoFiles(t, "a", -0.1, 0)
	other := grpoFiles(t, "b", 1, 1)
	wantText(t, printed(compare(reportOf(t, a), reportOf(t, b))), "+0.4000, beyond spread")
	if c := compare(reportOf(t, a), reportOf(t, other)).Results[0]; c.Verdict != "not comparable" {
		t.Errorf("got %+v", c)
	}
	wantText(t, printed(Listing{
		readEntry(a.ReadFile, "a"), readEntry(b.ReadFile, "b"), readEntry(other.ReadFile, "c"),
	}), "HELD-OUT REWARD", "-0.1000", "(a, b), (c)")
}

func TestEarlierMetricsAcceptNegativeLoss(t *testing.T) {
	wantText(t, string(EarlierMetrics(grpoFiles(t, "a", 0, 0).ReadFile, 2, -0.01, 0)), "\n2,-0.25,")
}

func TestGRPOThroughputIncludesRolloutsGeneration(t *testing.T) {
	var m metrics
	err := m.parse(`step,reward,loss,tokens_per_second,step_time,generation_time,clip_ratio/region_mean
1,0,0,10,4,3,0
2,0,0,60,1,0,0.1
3,0,0,15,2,1,0
`, 3)
	if want := (series{{1, 20}, {2, 20}, {3, 15}}); err != nil || !slices.Equal(m.throughput, want) {
		t.Errorf("got %v, %v, want %v", m.throughput, err, want)
	}
}
