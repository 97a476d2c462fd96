package autoplan

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// longReplies is a grpoProblem whose memory holds about a dozen full KV caches.
func longReplies(t *testing.T, settings ...string) Problem {
	long := []string{replicated, "train.recompute=block", "data.sequence_length=4608", "train.grpo.max_completion_length=4096"}
	return grpoProblem(t, 1760, append(long, settings...)...)
}

// withoutPages returns the result of p's search alone.
func withoutPages(t *testing.T, p Problem) (predict.Search, predict.Candidate) {
	t.Helper()
	search, err := p.Search()
	if err != nil {
		t.Fatal(err)
	}
	c, err := search.Best()
	if err != nil || !c.Fits {
		t.Fatalf("no plan fits: %v", err)
	}
	return search, c
}

func TestPagesTakeTheMemoryOfTheFullCaches(t *testing.T) {
	p := longReplies(t)
	_, full := withoutPages(t, p)
	paged := grpoChoice(t, p)
	was, _ := full.Plan.Apart()
	is, _ := paged.Plan.Apart()
	n, d := full.Plan.Decoding.Seqs, paged.Plan.Decoding
	if is > was+was/10000 || d.Seqs < 5*n/2 || d.Seqs > 3*n || d.PoolTokens() < (n-1)*d.CacheLen {
		t.Errorf("%d full caches in %d bytes became %+v in %d", n, was, d, is)
	}
	want := p.Workload().Replay(paged.Plan, p.Hardware, 4)
	if relativeGap(paged.Prediction.Step, want.Step) > 1e-9 || want.Step >= full.Prediction.Step {
		t.Errorf("the step is predicted as %v, the plan as %v, and the full caches as %v", paged.Prediction.Step, want.Step, full.Prediction.Step)
	}
}

func relativeGap(a, b float64) float64 { return max(a/b, b/a) - 1 }

func TestGivenPoolAndBatch(t *testing.T) {
	for _, c := range []struct {
		set        string
		seqs, pool int
	}{
		{slotsKey + "=5", 5, 5 * 4596},
		{decode.CacheTokensKey + "=9216", 6, 9216},
		{decode.CacheTokensKey + "=9300 " + slotsKey + "=20", 20, 9216},
		{decode.CacheTokensKey + "=1000000 " + slotsKey + "=2", 2, 2 * 4596},
	} {
		if d := grpoChoice(t, longReplies(t, strings.Fields(c.set)...)).Plan.Decoding; d.Seqs != c.seqs || d.PoolTokens() != c.pool {
			t.Errorf("%s gives %+v, want %d sequences in %d tokens", c.set, d, c.seqs, c.pool)
		}
	}
}

func TestSmallPoolIsAnErrorOnlyForMeasuredPrompts(t *testing.T) {
	p := longReplies(t, decode.CacheTokensKey+"=4600")
	if _, err := p.Search(); err != nil {
		t.Errorf("with assumed prompts: %v", err)
	}
	volume := p.Volume()
	volume.Measured = true
	p.Volume = func() Volume { return volume }
	if _, err := p.Search(); err == nil || !strings.Contains(err.Error(), "up to 4596 tokens; set at least 4736") {
		t.Errorf("with measured prompts: %v", err)
	}
}

func TestResumeKeepsThePoolUnlessItIsSet(t *testing.T) {
	saved := solve(t, longReplies(t), nil)
	kept := solve(t, longReplies(t), saved)
	if !kept.FromCheckpoint || kept.Settings[decode.CacheTokensKey] == "" || fmt.Sprint(kept.Settings) != fmt.Sprint(saved.Settings) {
		t.Errorf("%v became %v", saved.Settings, kept.Settings)
	}
	given := solve(t, longReplies(t, decode.CacheTokensKey+"=9216"), saved)
	if s := given.Settings; s[decode.CacheTokensKey] != "" || s[slotsKey] != "" {
		t.Errorf("a given pool is replaced by %v", s)
	}
	if s := solve(t, longReplies(t), given).Settings; s[decode.CacheTokensKey] != saved.Settings[decode.CacheTokensKey] {
		t.Errorf("without the given pool: %v, want %v", s, saved.Settings)
	}
	delete(saved.Settings, decode.CacheTokensKey) // as v0.11.0 saved it
	saved.Settings[slotsKey] = "4"
	if s := solve(t, longReplies(t), saved).Settings; s[decode.CacheTokensKey] != "" || s[slotsKey] != "4" {
		t.Errorf("from an older checkpoint: %v", s)
	}
}

// A rank has 128 replies or episodes in a rollout. The log has the figures of bench/measurements.md.
func TestPagesSlowNoPredictedJob(t *testing.T) {
	const agent = 0
	for _, instance := range []string{"g6.12xlarge", "p5.48xlarge"} {
		for _, job := range []struct {
			model string
			limit int
		}{
			{"qwen3-4b", 8192},
			{"qwen3-8b", 8192},
			{"qwen3-8b", 2048},
			{"qwen2.5-7b", 1024},
			{"qwen2.5-7b", 4096},
			{"qwen3.5-9b", 2048},
			{"qwen3.5-27b", 2048},
			{"qwen3.5-9b", agent},
			{"qwen3-8b", agent},
		} {
			t.Run(fmt.Sprint(instance, "/", job.model, "/", job.limit), func(t *testing.T) {
				testtier.Full(t)
				set := []string{"train.lora.rank=16", "train.grpo.prompts_per_step=32", "train.grpo.updates_per_rollout=4", "scaling.num_workers=8"}
				if job.limit == agent {
					set = append(set, "train.grpo.episode=agent.py:play", "train.grpo.max_completion_length=512", "data.sequence_length=16384")
				} else {
					set = append(set, fmt.Sprint("train.grpo.max_completion_length=", job.limit), fmt.Sprint("data.sequence_length=", job.limit+512))
				}
				if instance == "g6.12xlarge" {
					set = append(set, "scaling.nodes=2")
				}
				p := grpoProblem(t, 0, set...)
				p.Model, _ = model.Builtin(job.model)
				p.Hardware, _ = hardware.Load(instance)
				p.Memory = Memory{GPU: p.Hardware.Memory, GPUOverhead: 1 << 30}
				p.Agent = map[bool]Agent{true: {Turns: 10, Latency: 3e9}}[job.limit == agent]
				checkPagesAreNoSlower(t, p)
			})
		}
	}
}

func checkPagesAreNoSlower(t *testing.T, p Problem) {
	search, full := withoutPages(t, p)
	paged, err := search.WithPages(full)
	if err != nil {
		t.Fatal(err)
	}
	atLimit := p.rankedRollout()
	atLimit.MeanReply = atLimit.LongestReply
	node := p.Config.Scaling.Workers / p.Config.Scaling.Nodes
	gainAtLimit := atLimit.Seconds(full.Plan, p.Hardware, node) / atLimit.Seconds(paged.Plan, p.Hardware, node)
	gain := full.Prediction.Step / paged.Prediction.Step
	t.Logf("%s: %d to %d sequences in %d tokens; step %.0f to %.0f s, or %.2f; generation at the limit %.2f", full.Plan.Strategy,
		full.Plan.Decoding.Seqs, paged.Plan.Decoding.Seqs, paged.Plan.Decoding.PoolTokens(),
		full.Prediction.Step, paged.Prediction.Step, gain, gainAtLimit)
	if gain < 1 || gainAtLimit < 1 {
		t.Error("pages are slower")
	}
}
