//go:build sim && cgo

package runner

import (
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
)

func TestPipelineOnSimulatedGPUs(t *testing.T) {
	configure := pipelineConfigs(t, `"num_hidden_layers": 1`, `"num_hidden_layers": 3`, `"hidden_size": 32`, `"hidden_size": 64`,
		`"num_attention_heads": 2`, `"num_attention_heads": 1`, `"head_dim": 16`, `"head_dim": 64`)
	small := []string{"train.steps=2", "train.batch=2", "data.sequence_length=16", "run.checkpoint.every=1", "train.sample.held_out=2", "train.sample.tokens=2"}
	gpus := stages(2, "scaling.device=sim", "scaling.self_test=false")
	for _, work := range [][]string{
		{"scaling.sharding.offload=optimizer", "train.export_best=true", "train.eval_every=1"},
		{"train.lora.rank=4", "train.lora.base=nf4"},
	} {
		got, want := mustTrain(t, configure(small, work, gpus)), mustTrain(t, configure(small, work))
		wantSameResults(t, got, want)
		onCPU := configure(small, work)
		onCPU.Run.Checkpoint.ResumeFrom = filepath.Join(got.Dir, checkpoint.Name(1))
		wantSameResults(t, mustTrain(t, onCPU), want)
	}

	t.Setenv(faultVariable, "kill")
	_, err := Train(t.Context(), configure(small, gpus, []string{
		"train.steps=4", "run.checkpoint.every=2", "train.sample.held_out=0",
	}), Options{})
	wantError(t, err, exit.Lost, "rank 1 was killed by signal 9")
}
