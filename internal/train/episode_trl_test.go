package train

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
)

// trlEpisode is a completion, with 1 in Mask for each sampled token.
type trlEpisode struct{ IDs, Mask []int32 }

// trlScripts returns the turns of each member of a group. Every script ends with a turn without calls.
func trlScripts() [][]string {
	call := func(name, arguments string) string {
		return fmt.Sprintf(`<tool_call>{"name":%q,"arguments":{%s}}</tool_call>`, name, arguments)
	}
	add, long := call("add", `"a":"3"`), strings.Repeat("word ", 60)
	return [][]string{
		{"no call"},
		{call("times", `"a":"6","b":7`), "42"},
		{"<think>" + add + "</think>\n\n" + add + "\n" + call("echo", `"text":"007","count":2`), "done"},
		{call("times", `"a":-1`), call("none", ""), "two errors"},
		{add, add, add, "beyond a limit of two iterations"},
		{call("echo", `"text":"long","count":99`), "its result does not fit"},
		{add, long}, // cut off
		{add, add + "<tool_call>{"},
	}
}

// scriptEpisodes is the script of recordGRPO for episodes. It returns each rollout's scripts, as tokens.
func scriptEpisodes(_ *testing.T, r *Run, got *grpoResult) any {
	scripts, byEpisode := trlScripts(), map[uint64][][]int32{}
	scriptTokens(r, func(q decode.Request, turn int) []int32 {
		if byEpisode[q.Seed] == nil {
			// An episode's first turn must differ from the others', since replay.py finds its script by it.
			number := len(byEpisode)
			for i, text := range scripts[number%len(scripts)] {
				if i == 0 {
					text = fmt.Sprint(number, " ", text)
				}
				byEpisode[q.Seed] = append(byEpisode[q.Seed], append(r.Data.Tokenizer.Encode(nil, text), r.Data.StopTokens()[0]))
			}
		}
		return byEpisode[q.Seed][turn]
	})
	rollouts := new([][][][]int32)
	grpoOf(r).AfterSampling = func(_ int, starts []episode.Start, episodes []episode.Episode) {
		var prompts [][]int32
		var turns [][][]int32
		var all []trlEpisode
		for i, e := range episodes {
			mask := make([]int32, len(e.IDs))
			for k := range mask {
				if e.IsSampled(k) {
					mask[k] = 1
				}
			}
			prompts = append(prompts, e.PromptIDs)
			turns = append(turns, byEpisode[starts[i].Seed])
			all = append(all, trlEpisode{e.IDs, mask})
		}
		got.Prompts = append(got.Prompts, prompts)
		got.Episodes = append(got.Episodes, all)
		*rollouts = append(*rollouts, turns)
	}
	return rollouts
}

// recordEpisodes trains agents with scripted turns, and writes their cases for replay.py into root. The result
// compares them with TRL's. They are a part of TestGRPOMatchesTRL, because importing TRL takes longer than they do.
func recordEpisodes(t *testing.T, root string) (compare func(*testing.T)) {
	const code = "../../tools/golden/grpo/agent.py:"
	base, adapterDir := agentWork(t, "qwen3"), filepath.Join(root, "agent-adapter")
	adapted := base
	adapted.Train.LoRA = LoRA{Rank: 2}
	noError(t, atomicfile.WriteNewDir("the adapter", adapterDir, ExporterWithRecord(trainAgent(t, adapted, randomCalls).Run).WriteAdapter))

	const chat = `{"prompt":[{"role":"system","content":"S"},{"role":"user","content":"Task %d"}],"start":%d}`
	results, settings := map[string]grpoResult{}, map[string]grpo.Settings{}
	for name, c := range map[string]struct {
		row, adapter, environment string
		beta, temperature         float64
		iterations, updates       int
		mask                      bool
	}{
		"tools":                       {chat, "", "", 0, 1, 2, 1, false},
		"tools-kl":                    {chat, "", "", 0.04, 1, 2, 1, false},
		"environment-lora-kl":         {chat, adapterDir, code + "Tally", 0.3, 0.7, -1, 1, false},
		"no-prompt-kl-clipped-masked": {`{"id":%d,"start":%d}`, adapterDir, code + "Tally", 0.3, 1, 2, 2, true},
	} {
		w, dir := base, filepath.Join(root, name)
		w.Data.Path, w.Data.SequenceLength = []string{filepath.Join(dir, "rows.jsonl")}, 400
		rows := fmt.Appendf(nil, c.row+"\n"+c.row+"\n", 1, 5, 2, 10)
		noError(t, errors.Join(os.Mkdir(dir, 0o777), os.WriteFile(w.Data.Path[0], rows, 0o666)))
		w.Train.Steps = 2 * c.updates
		w.Train.LR = 0.02
		if c.beta > 0 && c.adapter == "" {
			w.Train.LR = 0.001 // 0.02 gives a KL term of 5e5, whose exponentials cancel inexactly in TRL's f32 gradient
		}
		w.Train.Clip = 1e3
		w.Train.Schedule = "constant"
		w.Train.GRPO = grpo.Settings{
			Rewards: []string{code + "messages_checksum"}, Tools: []string{code + "times", code + "echo"}, EnvironmentFactory: c.environment,
			MaxToolCallingIterations: c.iterations, Beta: c.beta, Temperature: c.temperature, MaskTruncatedCompletions: c.mask,
			PromptsPerStep: 2, NumGenerations: len(trlScripts()), MaxCompletionLength: 300,
			ScaleRewards: "group", UpdatesPerRollout: c.updates, Epsilon: 0.02,
		}
		results[name], settings[name] = recordGRPO(t, w, c.adapter, dir, scriptEpisodes), w.Train.GRPO
	}
	return func(t *testing.T) {
		for name, got := range results {
			t.Run(name, func(t *testing.T) {
				compareEpisodes(t, settings[name], got, readGRPOResult(t, filepath.Join(root, name), got))
			})
		}
	}
}

func compareEpisodes(t *testing.T, g grpo.Settings, got, want grpoResult) {
	if !reflect.DeepEqual(got.Prompts, want.Prompts) || !reflect.DeepEqual(got.Episodes, want.Episodes) {
		t.Fatalf("the prompts and episodes are\n%v\n%v\nand in TRL\n%v\n%v", got.Prompts, got.Episodes, want.Prompts, want.Episodes)
	}
	for rollout, advantages := range want.Advantages {
		if !slices.EqualFunc(got.Advantages[rollout], advantages, func(a, b float64) bool { return math.Abs(a-b) <= 1e-5 }) {
			t.Errorf("rollout %d has the advantages %v, and in TRL %v", rollout+1, got.Advantages[rollout], advantages)
		}
	}
	for step, m := range got.Steps {
		limited := m["tools/iteration_limit_frequency"] > 0
		if m["tools/failure_frequency"] == 0 || m["completions/clipped_ratio"] == 0 || limited != (g.MaxToolCallingIterations > 0) {
			t.Errorf("step %d does not cover failed calls and the limits: %v", step+1, m)
		}
		for _, name := range []string{"tools/malformed_frequency", "tools/result_limit_frequency"} {
			if m[name] != 1.0/8 {
				t.Errorf("step %d: %s is %g, but one script in 8 ends that way", step+1, name, m[name])
			}
			delete(m, name) // TRL has neither this nor the next
		}
		delete(m, "tools/iteration_limit_frequency")
		kl := want.Steps[step]["kl"]
		if g.Beta > 0 && step > 0 {
			t.Logf("step %d: kl is %.6g, and in TRL %.6g", step+1, m["kl"], kl)
			if !(math.Abs(m["kl"]/kl-1) < 1e-3) {
				t.Errorf("step %d: kl differs", step+1)
			}
		}
		if g.Updates() == 1 {
			compareGRPOMetrics(t, step, m, want.Steps[step])
		}
	}
	if g.Updates() > 1 {
		compareClippedSteps(t, got.Steps, want.Steps, gradientStep(g))
	}
	compareTensors(t, "gradient", got.Gradients, want.Gradients)
	compareTensors(t, "final weight", got.Weights, want.Weights)
}
