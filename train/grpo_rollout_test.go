package train

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
)

// With weights that hardly move, a rollout has the completions of single steps, and all ratios are 1.
func TestGRPORolloutOfUnchangedWeightsEqualsSingleSteps(t *testing.T) {
	w := grpoWork(t)
	w.Train.Steps, w.Train.LR = 5, 1e-12
	run := func(updates int) (steps []StepReport, rollouts []int) {
		w.Train.GRPO.UpdatesPerRollout = updates
		r, saw := openOn(t, w, cpuDevice(t)), seen{}
		grpoOf(r).afterSampling = func(_ int, requests []decode.Request, _ []decode.Reply) {
			rollouts = append(rollouts, len(requests)/w.Train.GRPO.PromptsPerStep/w.Train.GRPO.NumGenerations)
		}
		_, err := r.Train(t.Context(), &saw)
		noError(t, err)
		return saw.steps, rollouts
	}
	want, _ := run(1)
	got, rollouts := run(3)
	if !slices.Equal(rollouts, []int{3, 2}) {
		t.Errorf("the rollouts have %v steps, want 3 and 2", rollouts)
	}
	for _, steps := range [][]StepReport{got[:3], got[3:]} {
		var meanTokens float64
		for _, s := range steps {
			meanTokens += float64(s.Targets) / float64(len(steps))
		}
		for i, g := range steps {
			w, m := want[g.Step-1], *g.Metrics
			scale := float64(w.Targets) / meanTokens
			if g.Tokens != w.Tokens || m["reward"] != (*w.Metrics)["reward"] || math.Abs(g.Loss-w.Loss*scale) > 1e-5 || math.Abs(g.Norm/w.Norm/scale-1) > 1e-4 {
				t.Errorf("got %+v, want %+v times %g", g, w, scale)
			}
			if clipped, ok := m[clipMetric]; !ok || clipped != 0 || (m["generation_time"] > 0) != (i == 0) {
				t.Errorf("step %d has the metrics %v", g.Step, m)
			}
		}
	}
}

func TestGRPOMaskedCompletionsAreNotTrained(t *testing.T) {
	w := grpoWork(t)
	w.Train.Steps, w.Train.GRPO.MaskTruncatedCompletions = 2, true
	r, saw, tokens := openOn(t, w, cpuDevice(t)), seen{}, 0
	grpoOf(r).afterSampling = func(step int, _ []decode.Request, replies []decode.Reply) {
		for i := range replies {
			if replies[i].Finish = decode.Length; step == 1 && i%2 == 0 {
				replies[i].Finish, tokens = decode.Stop, tokens+len(replies[i].IDs)
			}
		}
	}
	_, err := r.Train(t.Context(), &saw)
	noError(t, err)
	if first, second := saw.steps[0], saw.steps[1]; first.Norm != 0 || first.Loss != 0 || (*first.Metrics)["reward_std"] == 0 || second.Norm == 0 || grpoOf(r).terms != tokens {
		t.Errorf("got %+v and %+v, divided by %d tokens instead of %d", first, second, grpoOf(r).terms, tokens)
	}
}

func TestGRPORolloutRestoresOnAnotherMesh(t *testing.T) {
	w := grpoWork(t)
	w.Train.GRPO.UpdatesPerRollout, w.Train.GRPO.PromptsPerStep = 3, 3
	var description []byte
	tensors, saved := make([]map[string][]float32, 2), make([]*sampledRollout, 2)
	noError(t, errors.Join(onRanks(w, 2, sharded(fsdp.NoShard), func(ctx context.Context, _ func(), r *Run) error {
		_, err := r.Train(ctx, &seen{stop: func(step int) {
			if d, own := r.Rollout(step); (d == nil) != (step == 3) {
				t.Errorf("after step %d, the description is %q", step, d)
			} else if step == 1 {
				if tensors[r.Plan.Rank], saved[r.Plan.Rank] = own, r.rollout; r.Plan.Rank == 0 {
					description = d
				}
			}
		}})
		return err
	})...))
	restore := func(w Work) *sampledRollout {
		r := openOn(t, w, cpuDevice(t))
		r.Resume = &Resume{Rollout: description, ReadRollout: func(name string, dst []float32) error {
			copy(dst, append(tensors[0][name], tensors[1][name]...))
			return nil
		}}
		noError(t, r.restoreRollout())
		return r.rollout
	}
	var want []decode.Reply
	for group, size := 0, w.Train.GRPO.NumGenerations; group < 9; group++ {
		want = append(want, saved[group%2].replies[group/2*size:][:size]...)
	}
	if got := restore(w); got.first != 0 || got.end != 3 || !reflect.DeepEqual(got.replies, want) {
		t.Errorf("restored %+v, want %+v", got, want)
	}
	if w.Train.GRPO.Temperature = 0.5; restore(w) != nil {
		t.Error("completions of another temperature were restored")
	}
}

func TestSavedCompletionsStayWithinFileSizeLimit(t *testing.T) {
	for _, rollouts := range []int{1, 500, 4096, 4097, 1_000_000} {
		total, saved := 0, 0
		for i := range rollouts {
			total, saved = total+groupBudget(i, rollouts), saved+min(groupBudget(i, rollouts), 1)
		}
		if total > runGroupBytes || rollouts <= 4096 && saved != rollouts || saved < min(rollouts, 2048) {
			t.Errorf("%d of %d rollouts save %d bytes", saved, rollouts, total)
		}
	}
}

func TestShortenGroupKeepsBothEnds(t *testing.T) {
	text := "First " + strings.Repeat("<é\x00>", 5000) + " the answer is 42"
	for _, size := range []int{2, 8, 1024} {
		g := record.CompletionGroup{Prompt: text, Completions: slices.Repeat([]record.Completion{{Text: text}}, size)}
		short := shortenGroup(g, minRolloutGroupBytes)
		line, err := json.Marshal(short)
		noError(t, err)
		if len(line) >= minRolloutGroupBytes || len(short.Completions)+short.Omitted != size || size <= 8 && short.Omitted > 0 || g.Completions[0].Text != text {
			t.Errorf("%d completions: got %d bytes, without %d of them", size, len(line), short.Omitted)
		}
		if got := short.Completions[0].Text; !strings.HasPrefix(got, "First") || !strings.HasSuffix(got, "answer is 42") || !strings.Contains(got, "bytes omitted") {
			t.Errorf("%d completions: the text is %q", size, got)
		}
	}
}
