package train

import (
	"context"
	"errors"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
)

// With weights that hardly move, a rollout has the completions of single steps, and all ratios are 1.
func TestGRPORolloutOfUnchangedWeightsEqualsSingleSteps(t *testing.T) {
	w := grpoWork(t)
	w.Train.Steps, w.Train.LR = 5, 1e-12
	run := func(updates int) (steps []record.StepReport, rollouts []int) {
		w.Train.GRPO.UpdatesPerRollout = updates
		r, saw := openOn(t, w, cpuDevice(t)), seen{}
		grpoOf(r).AfterSampling = func(_ int, requests []episode.Start, _ []episode.Episode) {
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
	for _, steps := range [][]record.StepReport{got[:3], got[3:]} {
		var meanTokens float64
		for _, s := range steps {
			meanTokens += float64(s.Targets) / float64(len(steps))
		}
		for i, g := range steps {
			w, m := want[g.Step-1], g.Metrics
			scale := float64(w.Targets) / meanTokens
			if g.Tokens != w.Tokens || m["reward"] != w.Metrics["reward"] ||
				math.Abs(g.Loss-w.Loss*scale) > 1e-5 || math.Abs(g.Norm/w.Norm/scale-1) > 1e-4 {
				t.Errorf("got %+v, want %+v times %g", g, w, scale)
			}
			if clipped, ok := m[grpo.ClipMetric]; !ok || clipped != 0 || (m["generation_time"] > 0) != (i == 0) {
				t.Errorf("step %d has the metrics %v", g.Step, m)
			}
		}
	}
}

func TestGRPOMaskedCompletionsAreNotTrained(t *testing.T) {
	w := grpoWork(t)
	w.Train.Steps, w.Train.GRPO.MaskTruncatedCompletions = 2, true
	r := openOn(t, w, cpuDevice(t))
	saw := seen{}
	tokens := 0
	grpoOf(r).AfterSampling = func(step int, _ []episode.Start, replies []episode.Episode) {
		for i := range replies {
			replies[i].Finish = decode.Length
			if step == 1 && i%2 == 0 {
				replies[i].Finish, tokens = decode.Stop, tokens+len(replies[i].IDs)
			}
		}
	}
	_, err := r.Train(t.Context(), &saw)
	noError(t, err)
	first := saw.steps[0]
	second := saw.steps[1]
	if first.Norm != 0 || first.Loss != 0 || first.Metrics["reward_std"] == 0 || second.Norm == 0 || grpoOf(r).Rollout.Terms != tokens {
		t.Errorf("got %+v and %+v, divided by %d tokens instead of %d", first, second, grpoOf(r).Rollout.Terms, tokens)
	}
}

func TestGRPORolloutRestoresOnAnotherMesh(t *testing.T) {
	w := grpoWork(t)
	w.Train.GRPO.UpdatesPerRollout, w.Train.GRPO.PromptsPerStep = 3, 3
	var description []byte
	tensors, saved := make([]map[string][]float32, 2), make([]*grpo.Rollout, 2)
	noError(t, errors.Join(onRanks(w, 2, sharded(fsdp.NoShard), func(ctx context.Context, _ func(), r *Run) error {
		_, err := r.Train(ctx, &seen{stop: func(step int) {
			if d, own := r.Rollout(step); (d == nil) != (step == 3) {
				t.Errorf("after step %d, the description is %q", step, d)
			} else if step == 1 {
				tensors[r.Plan.Rank] = own
				saved[r.Plan.Rank] = grpoOf(r).Rollout
				if r.Plan.Rank == 0 {
					description = d
				}
			}
		}})
		return err
	})...))
	restore := func(w Work) *grpo.Rollout {
		r := openOn(t, w, cpuDevice(t))
		r.Resume = &Resume{Rollout: description, ReadRollout: func(name string, dst []float32) error {
			copy(dst, append(tensors[0][name], tensors[1][name]...))
			return nil
		}}
		noError(t, r.restoreRollout())
		return grpoOf(r).Rollout
	}
	var want []episode.Episode
	for group, size := 0, w.Train.GRPO.NumGenerations; group < 9; group++ {
		want = append(want, saved[group%2].Episodes[group/2*size:][:size]...)
	}
	same := func(a, b episode.Episode) bool {
		return reflect.DeepEqual(a.Reply, b.Reply) && slices.Equal(a.PromptIDs, b.PromptIDs)
	}
	if got := restore(w); got.First != 0 || got.End != 3 || !slices.EqualFunc(got.Episodes, want, same) {
		t.Errorf("restored %+v, want %+v", got, want)
	}
	w.Train.GRPO.Temperature = 0.5
	if restore(w) != nil {
		t.Error("completions of another temperature were restored")
	}
}
