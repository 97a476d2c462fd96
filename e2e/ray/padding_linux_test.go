package e2e

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// skewedChats trains adapters on simulated GPUs that skip most rows and deal the others by tokens, with supervised
// training and with GRPO. It compares the steps with one CPU's.
func (s *suite) skewedChats(t *testing.T) {
	testtier.Full(t) // package train compares dealt rows with one rank
	var chats strings.Builder
	for i := range 48 {
		const row = `{"messages": [{"role": "user", "content": "%d"}, {"role": "assistant", "content": "%s"}]}` + "\n"
		fmt.Fprintf(&chats, row, i, strings.Repeat("z", 1+i*i*i/2400))
	}
	writeFile(t, s.client, "/root/project/skewed.jsonl", chats.String())
	s.trainOnOneCPU(t, "qwen.yaml", "skewed-base")
	t.Run("Supervised", func(t *testing.T) {
		figures := s.compareWithOneCPU(t, "skewed.yaml").Figures
		padding, _ := figures.PaddingShare.Get()
		computed, _ := figures.ComputedPaddingShare.Get()
		if computed > min(padding-0.1, 0.35) {
			t.Errorf("%.2f of the batches and %.2f of the computed rows are padding, want most of it skipped", padding, computed)
		}
	})
	t.Run("GRPO", func(t *testing.T) { s.compareWithOneCPU(t, "skewed-grpo.yaml") })
}

// trainOnOneCPU runs a config on the client, and returns its run directory, which lasts until the test ends.
func (s *suite) trainOnOneCPU(t *testing.T, config, name string) string {
	dir := s.client.Path("/root/project/trained/" + name)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) }) // later jobs would upload it
	start(t, s.client.Command("env", "--chdir=project", "/opt/gofsdp/gofsdp", "train", config,
		"--nodes=1", "--ranks=1", "--set=scaling.device=cpu", "--set=run.storage_path=trained", "--set=run.name="+name)).expect(t, 0)
	return dir
}

// compareWithOneCPU runs a config of three steps on the cluster and on the client, and returns the cluster's record.
func (s *suite) compareWithOneCPU(t *testing.T, config string) *record.Run {
	s.submit(t, config, simBinary).expect(t, 0)
	onGPUs, onCPU := s.head.Path(runDir(t)), s.trainOnOneCPU(t, config, "skewed-cpu")
	for column, tolerance := range map[string]float64{"tokens": 0, "loss": lossTolerance, "grad_norm": 10 * lossTolerance} {
		got, want := stepValues(t, onGPUs, column), stepValues(t, onCPU, column)
		t.Logf("%s on simulated GPUs %v, on a CPU %v", column, got, want)
		agree := func(a, b float64) bool { return math.Abs(a-b) <= tolerance*max(b, 0.1) } // GRPO's loss is near 0
		if len(got) != 3 || got[2] == 0 || !slices.EqualFunc(got, want, agree) {
			t.Errorf("want three values of %s that agree within %g", column, tolerance)
		}
	}
	run, err := record.At(onGPUs).ReadRun()
	check(t, err)
	return run
}
