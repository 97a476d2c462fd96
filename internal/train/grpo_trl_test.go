package train

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
)

// grpoResult is what either trainer computes from the same completions.
type grpoResult struct {
	trlResult
	Prompts    [][][]int32 // by rollout and completion
	Advantages [][]float64
	Episodes   [][]trlEpisode // only with tools
}

// The zero-based steps of recordGRPO in which all groups tie, and in which no completion stops.
const tiedStep, cutOffStep = 2, 3

// gradientStep returns the zero-based step whose gradients are compared: the first that can clip or has a KL term, if any.
func gradientStep(g grpo.Settings) int {
	if g.RolloutSteps() > 1 || g.Beta > 0 {
		return 1
	}
	return 0
}

// rescoreLastTokens sets the log-probability of each reply's last token, which recordGRPO may have replaced.
func rescoreLastTokens(t *testing.T, r *Run, replies []episode.Episode) {
	var prefixes [][]int32
	for _, reply := range replies {
		prefixes = append(prefixes, slices.Concat(reply.PromptIDs, reply.IDs[:len(reply.IDs)-1]))
	}
	noError(t, r.Engine.Generate(prefixes, func(i int, logits []float32) (int32, bool) {
		last, sum := len(replies[i].IDs)-1, 0.0
		for _, logit := range logits {
			sum += math.Exp(float64(logit-logits[replies[i].IDs[last]]) / r.Work.Train.GRPO.Temperature)
		}
		replies[i].LogProbs[last] = float32(-math.Log(sum))
		return 0, false
	}, func() bool { return true }))
}

// scriptReplies is the script of recordGRPO for single turns. It returns each rollout's completions.
func scriptReplies(t *testing.T, r *Run, got *grpoResult) any {
	s, updates := r.Work.Train, r.Work.Train.GRPO.RolloutSteps()
	completions := make([][][]int32, s.Steps/updates)
	stop, _ := r.Data.Tokenizer.EndOfText()
	got.Prompts = make([][][]int32, len(completions))
	grpoOf(r).AfterSampling = func(first int, requests []episode.Start, replies []episode.Episode) {
		for i := range replies {
			step, rollout := s.GRPO.FreshSteps(first)+i/s.GRPO.NumGenerations/s.GRPO.PromptsPerStep, first/updates
			// The toy model rarely stops. Replacing only a last token keeps the entropies valid.
			switch reply, n := &replies[i], 1+i%s.GRPO.NumGenerations; {
			case step == cutOffStep:
				reply.IDs[len(reply.IDs)-1], reply.Finish = 'x', decode.Length
			case step == tiedStep && n > 1:
				*reply = replies[i-1]
			case n <= len(reply.IDs):
				reply.IDs, reply.Finish = append(reply.IDs[:n-1], stop), decode.Stop
				reply.LogProbs, reply.Entropies = reply.LogProbs[:n], reply.Entropies[:n]
			}
			got.Prompts[rollout] = append(got.Prompts[rollout], replies[i].PromptIDs)
			completions[rollout] = append(completions[rollout], slices.Clone(replies[i].IDs))
		}
		rescoreLastTokens(t, r, replies)
	}
	return completions
}

// recordGRPO trains, and writes the case.json from which replay.py repeats the run. script sets the hooks of the opened
// run, and returns what they will fill with its samples.
func recordGRPO(t *testing.T, w Work, adapterDir, dir string, script func(*testing.T, *Run, *grpoResult) any) (got grpoResult) {
	baseDir := w.Model
	s := w.Train
	updates := w.Train.GRPO.RolloutSteps()
	if adapterDir != "" {
		w.Model = adapterDir
	}
	r := openOn(t, w, cpuDevice(t))
	completions := script(t, r, &got)
	var rows []json.RawMessage
	var decayed map[string][]float32
	saw := seen{stop: func(step int) {
		// A step multiplies the first moment by beta1, and adds (1-beta1)·gradient.
		beta := s.Optimizer.Beta1
		if step == gradientStep(s.GRPO) {
			decayed = readStates(t, r, fsdp.FirstMoment, float32(beta/(1-beta)))
		} else if step == gradientStep(s.GRPO)+1 {
			got.Gradients = readStates(t, r, fsdp.FirstMoment, float32(1/(1-beta)))
			for name, values := range decayed {
				for i, x := range values {
					got.Gradients[name][i] -= x
				}
			}
		}
		if step%updates == 0 {
			got.Advantages = append(got.Advantages, slices.Clone(grpoOf(r).Rollout.Advantages))
		}
		if fresh := s.GRPO.FreshSteps(step); fresh > s.GRPO.FreshSteps(step-1) {
			for _, p := range r.Data.Prompts.Step(fresh-1, s.GRPO.PromptsPerStep) {
				rows = append(rows, json.RawMessage(p.Row))
			}
		}
	}}
	_, err := r.Train(t.Context(), &saw)
	noError(t, err)
	for _, step := range saw.steps {
		metrics := map[string]float64{"loss": step.Loss, "grad_norm": step.Norm}
		maps.Copy(metrics, step.Metrics)
		got.Steps = append(got.Steps, metrics)
	}
	got.Weights = readStates(t, r, fsdp.MasterWeights, 1)
	encoded, err := json.Marshal(map[string]any{
		"Model": baseDir, "Adapter": adapterDir, "Rows": rows, "Completions": completions,
		"GRPO": s.GRPO, "LR": s.LR, "Clip": s.Clip, "Optimizer": s.Optimizer, "GradientStep": gradientStep(s.GRPO),
	})
	noError(t, errors.Join(err, os.WriteFile(filepath.Join(dir, "case.json"), encoded, 0o666)))
	return got
}

// readGRPOResult returns what replay.py has written into dir.
func readGRPOResult(t *testing.T, dir string, got grpoResult) (want grpoResult) {
	content, err := os.ReadFile(filepath.Join(dir, "result.json"))
	noError(t, errors.Join(err, json.Unmarshal(content, &want)))
	if len(got.Steps) != len(want.Steps) {
		t.Fatalf("%d steps, and in TRL %d", len(got.Steps), len(want.Steps))
	}
	return want
}

// compareGRPOMetrics requires equal names and values, except for the differences in internal/grpo/README.md.
func compareGRPOMetrics(t *testing.T, step int, got, want map[string]float64) {
	for _, name := range []string{"generation_time", "reward_time", "frac_advantage_zero", grpo.LogProbGapMetric} { // TRL has the last only with vLLM
		delete(got, name)
	}
	if want["entropy"] == 0 { // all completions are masked, and TRL logs 0 for a mean of nothing
		delete(want, "kl")
	}
	maps.DeleteFunc(want, func(name string, value float64) bool {
		return strings.HasPrefix(name, "clip_ratio/") && value == 0 ||
			name == "entropy" && value == 0 || name == "step" || name == "epoch" || name == "learning_rate"
	})
	if ours, theirs := slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)); !slices.Equal(ours, theirs) {
		t.Errorf("step %d has the metrics %v, and in TRL %v", step+1, ours, theirs)
	}
	for name, theirs := range want {
		if name != "step_time" && !(math.Abs(got[name]-theirs) <= 1e-4*max(math.Abs(theirs), 1)) {
			t.Errorf("step %d: %s is %.8g, and in TRL %.8g", step+1, name, got[name], theirs)
		}
	}
}

// compareClippedSteps is compareUpdates for a run whose compared step must reach both bounds.
func compareClippedSteps(t *testing.T, got, want []map[string]float64, compared int) {
	if m := want[compared]; m[grpo.LowClipMetric] < 0.02 || m[grpo.HighClipMetric] < 0.02 || m[grpo.ClipMetric] > 0.9 {
		t.Errorf("the compared gradient needs both clipped and unclipped tokens: %v", m)
	}
	compareUpdates(t, got, want)
}

// compareUpdates compares the metrics of each update. TRL logs the others once per rollout.
func compareUpdates(t *testing.T, got, want []map[string]float64) {
	for step := range want {
		for _, name := range append([]string{"loss", "grad_norm"}, grpo.ClipMetrics...) {
			ours, inOurs := got[step][name]
			if theirs, inTheirs := want[step][name]; inOurs != inTheirs || !(math.Abs(ours-theirs) <= 1e-4*max(math.Abs(theirs), 1)) {
				t.Errorf("step %d: %s is %.8g, and in TRL %.8g", step+1, name, ours, theirs)
			}
		}
		t.Logf("step %d: %s is %.6f, and in TRL %.6f", step+1, grpo.ClipMetric, got[step][grpo.ClipMetric], want[step][grpo.ClipMetric])
	}
}

// zeroAdvantageShare returns the share of groups whose advantages are all zero.
func zeroAdvantageShare(advantages []float64, groupSize int) float64 {
	zero := 0
	for group := range slices.Chunk(advantages, groupSize) {
		if slices.Max(group) == 0 {
			zero += groupSize
		}
	}
	return float64(zero) / float64(len(advantages))
}

// TestGRPOMatchesTRL trains on all rows in every step, in several micro-batches. Both trainers run the
// same Python rewards, which tie one group and return None for parts of others.
func TestGRPOMatchesTRL(t *testing.T) {
	needTRL(t)
	const groupSize, rewards = 8, "../../tools/golden/grpo/rewards.py:"
	const plain, chat = `"the %d%s"`, `[{"role":"system","content":"the red fox"},{"role":"user","content":"%d%s"}]`
	root := t.TempDir()
	base, adapterDir := trlWork(t, root)
	cases := []struct {
		name, prompt, adapter, scale string
		temperature                  float64
		weights                      []float64
		lastKind                     string
		updates                      int
		epsilonHigh                  float64
		mask                         bool
		beta                         float64
	}{
		{"defaults", chat, "", "group", 1, nil, "scored", 1, 0, false, 0},
		{"batch-plain-cold", plain, "", "batch", 0.7, []float64{2, -0.5}, "unscored", 1, 0, false, 0},
		{"none-hot", chat, "", "none", 1.5, []float64{0.5, 3}, "scored", 1, 0, false, 0},
		{"lora-group-cold", chat, adapterDir, "group", 0.7, []float64{1, 0.25}, "unscored", 1, 0, false, 0},
		{"lora-batch-zero-weight", plain, adapterDir, "batch", 1, []float64{1, 0}, "scored", 1, 0, false, 0},
		{"kl", plain, "", "group", 1.5, nil, "scored", 1, 0, false, 0.04},
		{"masked", chat, "", "group", 1, nil, "scored", 1, 0, true, 0},
		{"clipped", chat, "", "group", 1, nil, "scored", 3, 0, false, 0},
		{"clipped-lora-batch-cold-masked", plain, adapterDir, "batch", 0.3, nil, "scored", 3, 0.01, true, 0},
		{"grpo-kl-masked", chat, "", "group", 1, nil, "scored", 1, 0, true, 0.04},
		{"dr_grpo-top-p", plain, "", "none", 0.7, nil, "unscored", 1, 0, false, 0},
		{"dr_grpo-clipped-kl", plain, "", "group", 1, nil, "scored", 3, 0, false, 0.04},
		{"gspo-kl-masked", chat, "", "group", 1, nil, "scored", 3, 0.01, true, 0.04},
		{"gspo-dapo-lora", plain, adapterDir, "group", 0.3, nil, "scored", 3, 0.01, false, 0},
		{"token-advantages", chat, "", "group", 0.7, nil, "scored", 3, 0, true, 0.04},
		{"iterations-k3", chat, "", "group", 1, nil, "scored", 3, 0, false, 0.04},
		{"iterations-gspo", plain, adapterDir, "group", 0.3, nil, "scored", 3, 0.01, false, 0},
		{"group-loss", plain, "", "group", 1, nil, "scored", 1, 0, false, 0},
	}
	const advantages = "../../tools/golden/grpo/advantages.py:"
	losses := map[string]grpo.Settings{
		"token-advantages":   {LossType: "grpo", Advantages: advantages + "by_token"},
		"iterations-k3":      {NumIterations: 2, KLEstimator: "k3"},
		"iterations-gspo":    {NumIterations: 2, ImportanceSamplingLevel: "sequence", Epsilon: 0.0003},
		"group-loss":         {Advantages: advantages + "listwise"},
		"grpo-kl-masked":     {LossType: "grpo"},
		"dr_grpo-top-p":      {LossType: "dr_grpo", TopP: 0.6},
		"dr_grpo-clipped-kl": {LossType: "dr_grpo"},
		"gspo-kl-masked":     {LossType: "grpo", ImportanceSamplingLevel: "sequence", Epsilon: 0.0003},
		"gspo-dapo-lora":     {ImportanceSamplingLevel: "sequence", Epsilon: 0.0003},
	}
	results := map[string]grpoResult{}
	for _, c := range cases {
		var rows []byte
		kinds := []string{"scored", "tied", "partial", "scored", c.lastKind}
		for i, kind := range kinds {
			rows = fmt.Appendf(rows, `{"prompt":`+c.prompt+`,"kind":%q}`+"\n", i, strings.Repeat(" fox", i%3), kind)
		}
		w, dir := base, filepath.Join(root, c.name)
		w.Data.Path = []string{filepath.Join(dir, "rows.jsonl")}
		noError(t, errors.Join(os.Mkdir(dir, 0o777), os.WriteFile(w.Data.Path[0], rows, 0o666)))
		w.Train.Steps = (4 + min(c.updates, 2)) * losses[c.name].Iterations()
		w.Train.Batch = 0
		w.Train.LR = 3e-3
		w.Train.Clip = 1e3
		w.Train.HeadRows = 16
		w.Train.Objective = objectiveGRPO
		w.Train.DPO = DPO{}
		w.Train.GRPO = grpo.Settings{
			Rewards: []string{rewards + "checksum", rewards + "brevity"}, RewardWeights: c.weights, ScaleRewards: c.scale,
			PromptsPerStep: len(kinds), NumGenerations: groupSize, MaxCompletionLength: 6, Temperature: c.temperature,
			UpdatesPerRollout: c.updates, Epsilon: cmp.Or(losses[c.name].Epsilon, 0.02), EpsilonHigh: c.epsilonHigh,
			MaskTruncatedCompletions: c.mask, Beta: c.beta,
			LossType: losses[c.name].LossType, ImportanceSamplingLevel: losses[c.name].ImportanceSamplingLevel, TopP: losses[c.name].TopP,
			Advantages: losses[c.name].Advantages, NumIterations: losses[c.name].NumIterations,
			KLEstimator: losses[c.name].KLEstimator,
		}
		results[c.name] = recordGRPO(t, w, c.adapter, dir, scriptReplies)
	}
	compareEpisodes := recordEpisodes(t, root)
	runTRL(t, "grpo/replay.py", root)
	t.Run("episodes", compareEpisodes)
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			got := results[c.name]
			want := readGRPOResult(t, filepath.Join(root, c.name), got)
			const clipped = "completions/clipped_ratio"
			cutOff := got.Steps[cutOffStep*losses[c.name].Iterations()]
			if s := want.Steps; s[0][clipped] == 0 || s[0][clipped] == 1 || cutOff[clipped] != 1 ||
				(s[tiedStep]["grad_norm"] != 0) != (c.beta > 0) {
				t.Errorf("the steps do not cover ties and cut-off replies: %v", s)
			}
			for step, advantages := range want.Advantages {
				if !slices.EqualFunc(got.Prompts[step], want.Prompts[step], slices.Equal) {
					t.Errorf("rollout %d has the prompts %v, and in TRL %v", step+1, got.Prompts[step], want.Prompts[step])
				}
				if !slices.EqualFunc(got.Advantages[step], advantages, func(a, b float64) bool { return math.Abs(a-b) <= 1e-5 }) {
					t.Errorf("rollout %d has the advantages %v, and in TRL %v", step+1, got.Advantages[step], advantages)
				}
				if c.updates > 1 {
					continue
				}
				// TRL counts no tie in a group without scores, as the partial one is in tiedStep, nor by group under "batch".
				if c.scale == "batch" || c.lastKind == "unscored" || step == tiedStep {
					want.Steps[step]["frac_reward_zero_std"] = zeroAdvantageShare(advantages, groupSize)
				}
				compareGRPOMetrics(t, step, got.Steps[step], want.Steps[step])
			}
			if c.name == "gspo-kl-masked" { // its compared step reaches only the upper bound
				compareUpdates(t, got.Steps, want.Steps)
			} else if c.updates > 1 {
				compareClippedSteps(t, got.Steps, want.Steps, gradientStep(grpo.Settings{UpdatesPerRollout: c.updates}))
			}
			compareTensors(t, "gradient", got.Gradients, want.Gradients)
			compareTensors(t, "final weight", got.Weights, want.Weights)
		})
	}
}
