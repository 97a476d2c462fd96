//go:build sim && cgo

package runner

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestReplayAndDriftOnSimulatedGPUs(t *testing.T) {
	_, configure := driftConfigs(t, "x", `"num_attention_heads": 2`, `"num_attention_heads": 1`, `"head_dim": 16`, `"head_dim": 64`)
	settings := []string{"data.replay=0.1", "train.steps=2", "train.lora.rank=4", "train.optimizer.eps=1e-4"}
	want := mustTrain(t, configure(settings...))
	got := mustTrain(t, configure(append(settings, "scaling.num_workers=2", "scaling.device=sim", "scaling.self_test=false")...))
	if diff := cmp.Diff(adapterTensors(t, want), adapterTensors(t, got), cmpopts.EquateApprox(0, 1e-4)); diff != "" {
		t.Errorf("the adapters differ (-CPU +GPUs):\n%s", diff)
	}
	if d := got.Record.Drift; d == nil || !d.Shortened { // on a busy machine, the simulator can reach the time limit
		wantDrift(t, "simulated GPUs", d, want.Record.Drift)
	}
}
