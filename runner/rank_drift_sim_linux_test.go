//go:build sim && cgo

package runner

import "testing"

func TestReplayAndDriftOnSimulatedGPUs(t *testing.T) {
	_, configure := driftConfigs(t, "x", `"num_attention_heads": 2`, `"num_attention_heads": 1`, `"head_dim": 16`, `"head_dim": 64`)
	settings := []string{"data.replay=0.1", "train.steps=2", "train.lora.rank=4", "train.optimizer.eps=1e-4"}
	want := mustTrain(t, configure(settings...)).Record.Drift
	got := mustTrain(t, configure(append(settings, "scaling.num_workers=2", "scaling.device=sim", "scaling.self_test=false")...))
	wantDrift(t, "simulated GPUs", got.Record.Drift, want)
}
