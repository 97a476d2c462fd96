package grpo

import (
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
)

func TestRolloutKeepsFormatOfV060(t *testing.T) {
	prompts := &data.Prompts{Train: []*data.Prompt{{PromptIDs: []int32{7, 8}}}}
	seed := int64(-3)
	trainer := &Trainer{
		Grader: &Grader{
			PromptsPerStep: 1, NumGenerations: 1, MaxCompletionLength: 2, Temperature: 0.5, UpdatesPerRollout: 2,
			Seed: uint64(seed), Prompts: prompts,
		},
		Generator: decode.Generator{Engine: &fsdp.Engine{Plan: &fsdp.Plan{Mesh: fsdp.Mesh{Across: 1, Within: 1}}}},
	}
	description := `{"first_step":0,"end_step":2,"digest":"` + record.Hash([]byte("-3 2 1 2 0.5\n[7 8]\n[7 8]\n")) + `"}`
	tensors := map[string][]float32{"rollout/group_0": {1, 0, 9, 0, -1, 0, 3, 0}, "rollout/group_1": {2, 1, 5, 6, -1, -2, 3, 4}}
	err := trainer.Restore([]byte(description), func(name string, dst []float32) error { copy(dst, tensors[name]); return nil })
	if err != nil || trainer.Rollout == nil {
		t.Fatalf("the rollout was not restored: %v", err)
	}
	want := decode.Reply{IDs: []int32{5, 6}, Finish: decode.Length, LogProbs: []float32{-1, -2}, Entropies: []float32{3, 4}}
	if got := trainer.Rollout.Episodes[1]; !reflect.DeepEqual(got.Reply, want) || !slices.Equal(got.PromptIDs, []int32{7, 8}) {
		t.Errorf("restored %+v, want %+v", got, want)
	}
	if d, saved := trainer.Save(1); string(d) != description || !reflect.DeepEqual(saved, tensors) {
		t.Errorf("saved %s with %v", d, saved)
	}
}
