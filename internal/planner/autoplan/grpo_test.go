package autoplan

import (
	"maps"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

const grpoYAML = `
data: {path: [unread.jsonl], sequence_length: 1024}
train: {objective: grpo, precision: bf16, lora: {rank: 4}, grpo: {rewards: [json], prompts_per_step: 48, max_completion_length: 256}}
scaling: {num_workers: 4, sharding: {strategy: auto}}
`

// grpoProblem has 720 MiB of frozen weights and 96 completions per rank, on four L4s with that much memory.
func grpoProblem(t *testing.T, mib int64, settings ...string) Problem {
	p, _ := newProblem(t, grpoYAML, settings...)
	p.Model, _ = model.Builtin("qwen2.5-1.5b")
	p.Model.Layers, p.Model.Vocab = 8, 1024
	p.Hardware, p.Memory = hardware.ForGPU("NVIDIA L4"), Memory{GPU: mib << 20}
	p.Volume = func() Volume { return Volume{Steps: 10, Prompts: Prompts{MeanTokens: 100, LongestTokens: 500}} }
	return p
}

// grpoChoice returns the search's result, after checking that its settings give a run the same plan.
func grpoChoice(t *testing.T, p Problem) predict.Candidate {
	t.Helper()
	c, err := p.best()
	if err != nil || !c.Fits {
		t.Fatalf("no plan fits: %v", err)
	}
	cfg, err := Apply(p.Config, Settings(c.Plan.Options, p.Free))
	if err != nil {
		t.Fatal(err)
	}
	o, err := p.options(cfg)
	o.Rank = c.Plan.Rank
	if o.GPU {
		o.Decoding = o.Decoding.ForGPU()
	}
	if err != nil || !reflect.DeepEqual(o, c.Plan.Options) {
		t.Fatalf("the run plans\n%+v, but the search chose\n%+v (%v)", o, c.Plan.Options, err)
	}
	return c
}

const replicated = strategyKey + "=shard_optimizer"

func TestGRPOSlotsFollowMemory(t *testing.T) {
	testtier.Long(t)
	wide := grpoChoice(t, grpoProblem(t, 8192))
	_, narrow := withoutPages(t, grpoProblem(t, 1100, replicated, "train.recompute=block"))
	if d := wide.Plan.Decoding; d.Seqs != 96 || d.CacheLen != 500+256 {
		t.Errorf("with ample memory: %+v", d)
	}
	if n := narrow.Plan.Decoding.Seqs; n != 49 || narrow.Prediction.Rollout <= wide.Prediction.Rollout { // a slot takes 5.9 MiB
		t.Errorf("%d slots take %v s, and 96 take %v s", n, narrow.Prediction.Rollout, wide.Prediction.Rollout)
	}
	if d := grpoChoice(t, grpoProblem(t, 8192, slotsKey+"=5")).Plan.Decoding; d.Seqs != 5 {
		t.Errorf("with generation_batch 5: %+v", d)
	}
}

func TestGRPOStepIncludesGeneration(t *testing.T) {
	p := grpoProblem(t, 8192, replicated, "train.grpo.prompts_per_step=4")
	got := grpoChoice(t, p).Prediction
	floor := 256 * 2 * float64(p.Model.NumParams()) / p.Hardware.MemoryBandwidth.Value // each token reads the weights
	if got.Rollout < floor || got.Rollout > 1.5*floor || got.Step <= got.Rollout {
		t.Errorf("predicted %+v, want a little over %.3g s of generation, and training", got, floor)
	}
	if recorded := solve(t, p, nil).PredictedStepSeconds; math.Abs(recorded-got.Step) > 1e-9 {
		t.Errorf("recorded a step of %v s, want %v", recorded, got.Step)
	}
}

func TestGRPORolloutSharesGeneration(t *testing.T) {
	choose := func(settings ...string) predict.Candidate {
		return grpoChoice(t, grpoProblem(t, 8192, append(settings, replicated)...))
	}
	one := choose("train.grpo.prompts_per_step=8")
	four := choose("train.grpo.prompts_per_step=8", "train.grpo.updates_per_rollout=4")
	wide := choose("train.grpo.prompts_per_step=32")
	got := four.Prediction.Rollout
	want := wide.Prediction.Rollout / 4
	if four.Plan.Decoding.Seqs != 64 || math.Abs(got/want-1) > 1e-9 || got > one.Prediction.Rollout/2 {
		t.Errorf("%d slots take %g s per step, want %g; one update takes %g", four.Plan.Decoding.Seqs, got, want, one.Prediction.Rollout)
	}
	training := func(c predict.Candidate) float64 { return c.Prediction.Step - c.Prediction.Rollout }
	if extra := training(four) / training(one); extra <= 1 || extra > 1.2 { // the head's forward pass runs twice
		t.Errorf("training takes %g times as long as with one update", extra)
	}
}

func TestGRPOPricesToolResultsAndReference(t *testing.T) {
	predicted := func(settings ...string) (generation, training float64) {
		p := grpoChoice(t, grpoProblem(t, 8192,
			append(settings, replicated, "train.grpo.updates_per_rollout=2", "train.micro_batch=1")...)).Prediction
		return p.Rollout, p.Step - p.Rollout
	}
	const tools, prompt = "train.grpo.tools=t.py:f", "train.grpo.max_prompt_length=100" // the same prompts as without tools
	generation, training := predicted()
	if g, tr := predicted(tools, prompt); g <= generation/2 || g >= generation || math.Abs(tr/training-1) > 0.01 {
		t.Errorf("with tools: %g s of generation and %g s of training; without: %g and %g", g, tr, generation, training)
	}
	if g, _ := predicted(tools, prompt, "train.grpo.max_tool_calling_iterations=0"); math.Abs(g/generation-1) > 0.01 {
		t.Errorf("with no turns: %g s of generation, want %g", g, generation)
	}
	if g, tr := predicted("train.grpo.beta=0.04"); g != generation || tr < 1.25*training || tr > 1.6*training {
		t.Errorf("with the KL term: %g s of generation and %g s of training; without: %g and %g", g, tr, generation, training)
	}
}

func TestGRPOEndedRepliesCostLess(t *testing.T) {
	p := grpoProblem(t, 8192, replicated)
	plan, uneven := grpoChoice(t, p).Plan, p.Rollout()
	even := uneven
	even.MeanReply = even.LongestReply
	even.PromptTokens, uneven.PromptTokens = 0, even.MeanReply-uneven.MeanReply // the caches are equally full
	floor := 256 * 2 * float64(p.Model.NumParams()) / p.Hardware.MemoryBandwidth.Value
	if got, full := uneven.Seconds(plan, p.Hardware, 4), even.Seconds(plan, p.Hardware, 4); got < floor || got > 0.97*full {
		t.Errorf("uneven replies take %.3g s, full ones %.3g s, and reading the weights %.3g s", got, full, floor)
	}
}

func TestGRPOPricesOldPolicyPassOnInt8(t *testing.T) {
	const int8Base, updates = "train.lora.base=int8", "train.grpo.updates_per_rollout=4"
	if grpoProblem(t, 0, int8Base).Rollout().OldPolicy || grpoProblem(t, 0, updates).Rollout().OldPolicy {
		t.Error("the pass needs both an int8 base and several updates")
	}
	p := grpoProblem(t, 0, int8Base, updates, strategyKey+"=shard_optimizer")
	c, without := grpoChoice(t, p), predict.Workload{Rollout: p.Rollout()}
	without.OldPolicy = false
	want := 0.75 * without.MicroBatches(&c.Plan.Options) * without.Evaluation(c.Plan, p.Hardware, 4).Step
	if got := c.Prediction.Step - without.Replay(c.Plan, p.Hardware, 4).Step; !(got > 0.999*want && got < 1.001*want) {
		t.Errorf("the pass adds %g s, want %g", got, want)
	}
}

func TestGRPOAutoUsesPipelineForOversizedModel(t *testing.T) {
	if p := grpoChoice(t, grpoProblem(t, 700)).Plan; p.Strategy != fsdp.Pipeline || predict.GathersPerToken(p) {
		t.Errorf("chose %s with %+v", p.Strategy, p.Decoding)
	}
}

func TestGRPOGatherWarning(t *testing.T) {
	testtier.Long(t)
	const sharded = strategyKey + "=full_shard train.recompute=block "
	for _, c := range []struct {
		mib              int64
		settings, remedy string
	}{
		{8192, sharded, ""},
		{0, sharded, ""},    // the memory is unknown
		{1400, sharded, ""}, // slots make way for the copy
		{1400, sharded + slotsKey + "=96", "remove " + slotsKey},
		{8192, sharded + gatherKey + "=per_token", gatherKey + "=auto"},
		{700, sharded, "strategy=auto or pipeline"},
		{700, "train.offload_activations=true", "base=int8 or nf4"}, // it rules out the pipeline
		{700, "train.offload_activations=true train.lora.base=int8", ""},
		{450, "train.offload_activations=true", "base=nf4"},
	} {
		p := grpoProblem(t, c.mib, strings.Fields(c.settings)...)
		if got := p.GatherWarning(grpoChoice(t, p).Plan); !strings.Contains(got, c.remedy) || (got == "") != (c.remedy == "") {
			t.Errorf("%d MiB, %s: got %q, want the remedy %q", c.mib, c.settings, got, c.remedy)
		}
	}
}

func TestGRPOResumeKeepsSlotsThatFit(t *testing.T) {
	run := func(mib int64, saved *record.Auto) *record.Auto {
		return solve(t, grpoProblem(t, mib, strategyKey+"=full_shard", "train.recompute=block"), saved)
	}
	small, large := run(1400, nil), run(8192, nil)
	kept := run(8192, small)
	if maps.Equal(small.Settings, large.Settings) || !kept.FromCheckpoint || !maps.Equal(kept.Settings, small.Settings) {
		t.Errorf("with more memory, resuming %+v gives %+v", small, kept)
	}
	if changed := run(1400, large); changed.FromCheckpoint || !maps.Equal(changed.Settings, small.Settings) {
		t.Errorf("with less memory, resuming %+v gives %+v", large, changed)
	}
}

func TestGRPOOnCPUsSkipsPadding(t *testing.T) {
	training := func(length string) float64 {
		p := grpoProblem(t, 0, "train.grpo.prompts_per_step=4", "data.sequence_length="+length, replicated)
		p.Hardware = hardware.ForCPU()
		c := grpoChoice(t, p)
		return c.Prediction.Step - c.Prediction.Rollout
	}
	if short, long := training("2048"), training("4096"); long > 1.3*short {
		t.Errorf("the same group takes %.3g s in a sequence, and %.3g s in one twice as long", short, long)
	}
}
