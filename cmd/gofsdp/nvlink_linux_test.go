//go:build cgo

package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/diskspace"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// countingMachine returns a mock machine that counts GPU memory; see cuda/testdata/machine/build.
func countingMachine(t *testing.T, card string, gpus int) *mockMachine {
	dir := t.TempDir()
	variables, err := exec.Command("../../cuda/testdata/machine/build", dir, card, fmt.Sprint(gpus)).Output()
	mustSucceed(t, err)
	m := &mockMachine{t: t, dir: dir}
	m.environment = slices.Concat(slices.DeleteFunc(os.Environ(), machineVariable.MatchString), strings.Fields(string(variables)))
	m.environment = append(m.environment, lazyConnections) // the mock connects at once in any case
	return m
}

// fitJob is a job whose sequence length is still to be chosen. It leaves nothing to a search, unless its strategy is auto.
type fitJob struct {
	ranks                           int
	model, strategy, mesh, compress string
	loraRank                        int
}

func (j fitJob) config(length int) string {
	recompute, schedule := ", recompute: none, head_rows: 2048", ", prefetch: 1, overlap: full"
	if j.strategy == "auto" {
		recompute, schedule = "", ""
	}
	return fmt.Sprintf(`model: %s
data: {path: [random], sequence_length: %d}
train: {steps: 1, batch: %d, micro_batch: 2, precision: bf16, export: bf16, lora: {rank: %d}, offload_activations: false%s}
scaling:
  {device: cuda, num_workers: %d, self_test: false, sharding: {strategy: %s, mesh: %q, offload: none, compress: {gradients: %s}%s}}
run: {name: job, checkpoint: {every: "off"}, processes: {heartbeat_timeout: 5m}}
`, j.model, length, 2*j.ranks, j.loraRank, recompute, j.ranks, j.strategy, j.mesh, j.compress, schedule)
}

var fitStrategies = []string{"full_shard", "auto", "shard_grad_op", "pipeline", "auto", "hybrid_shard", "shard_optimizer", "no_shard"}

func drawFitJob(random *rand.Rand, ranks int, strategy string) fitJob {
	models := []string{"qwen2.5-3b", "qwen2.5-7b", "qwen3-8b", "qwen3.5-4b", "qwen3.5-9b", "qwen2.5-14b", "qwen3-30b-a3b"}
	j := fitJob{ranks: ranks, model: models[random.IntN(len(models))], strategy: strategy, compress: "none", loraRank: 16 * random.IntN(2)}
	if strategy == "hybrid_shard" {
		j.mesh = fmt.Sprint("2x", ranks/2)
	}
	if slices.Contains([]string{"full_shard", "shard_grad_op", "hybrid_shard"}, strategy) && random.IntN(3) == 0 {
		j.compress, j.loraRank = "int8", 0 // adapters are not compressed
	}
	return j
}

// fitVerdict is a part of the output of plan --json.
type fitVerdict struct {
	Strategy  string `json:"strategy"`
	Trainable int64  `json:"trainable_parameters"`
	Needed    int64  `json:"memory_needed_bytes"`
	Available int64  `json:"memory_available_bytes"`
	Fits      bool   `json:"fits"`
}

// plan writes the job's config, and plans it.
func (m *mockMachine) plan(j fitJob, length int, flags ...string) (v fitVerdict) {
	m.write("run.yaml", j.config(length))
	command := exec.Command("gofsdp", append([]string{"plan", "run.yaml", "--json"}, flags...)...)
	var stderr strings.Builder
	command.Dir, command.Env, command.Stderr = m.dir, m.environment, &stderr
	out, _ := command.Output() // it exits with 2 if the job does not fit
	if err := json.Unmarshal(out, &v); err != nil {
		m.t.Fatalf("%s: %v: %s", j.config(length), err, &stderr)
	}
	return v
}

// lengthFor returns about the sequence length at which the job needs that many bytes, or 0 if that is very short or long.
func (m *mockMachine) lengthFor(j fitJob, bytes int64) int {
	const shortest, longest, refinements = 256, 32768, 2
	need := func(length int) int64 { return m.plan(j, length, "--memory", "1000GiB").Needed }
	previous, length := 2048, 4096
	previousNeed := need(previous)
	for range refinements {
		n := need(length)
		if n == previousNeed {
			break
		}
		next := length + int((bytes-n)*int64(length-previous)/(n-previousNeed))
		if next < shortest || next > longest {
			return 0
		}
		previous, previousNeed, length = length, n, next
	}
	return length
}

// expectAllocation trains run.yaml until all ranks have their memory, which must not take a fallback.
func (m *mockMachine) expectAllocation() *record.Run {
	m.expect(1, "train run.yaml", "MOCK_ALLOCATED", "!OUT_OF_MEMORY|out of memory|restarting|NCCL took")
	run, err := record.At(m.dir + "/runs/job").ReadRun()
	mustSucceed(m.t, err)
	if len(run.Attempts) != 1 || len(run.Fallbacks) > 0 {
		m.t.Errorf("%d attempts, with the fallbacks %v", len(run.Attempts), run.Fallbacks)
	}
	return run
}

// A job with a fixed strategy is drawn within 400 MiB of the limit that plan accepts. For auto, which leaves
// headroom and may recompute, full_shard would fill 86 to 97% of the memory.
func TestJobsThatFitAllocateOverNVLink(t *testing.T) {
	testtier.Long(t)
	const jobs, maxDraws, gateJob = 50, 30, 25
	machines := []struct {
		card      string
		gpus, mib int
	}{{"a100-40gb", 8, 40326}, {"h100", 8, 81008}, {"a800", 4, 81037}}
	seed := testtier.Seed(t)
	for i := range jobs {
		machine, strategy := machines[i%len(machines)], fitStrategies[i%len(fitStrategies)]
		t.Run(fmt.Sprint(i, "-", machine.card, "-", strategy), func(t *testing.T) {
			if i != gateJob { // it has strategy auto, and so also plans with full_shard
				testtier.Full(t)
			}
			m, random := countingMachine(t, machine.card, machine.gpus), rand.New(rand.NewPCG(seed, uint64(i)))
			for range maxDraws {
				job := drawFitJob(random, machine.gpus, strategy)
				probe, mib := job, machine.mib-random.IntN(400)
				if strategy == "auto" {
					probe.strategy, mib = "full_shard", machine.mib*(86+random.IntN(12))/100
				}
				length := m.lengthFor(probe, int64(mib)<<20)
				if length == 0 {
					continue
				}
				v := m.plan(job, length)
				t.Logf("%+v at %d tokens: %s leaves %d MiB", job, length, v.Strategy, (v.Available-v.Needed)>>20)
				free, err := diskspace.Free(m.dir) // a run checks that its export would fit
				mustSucceed(t, err)
				if !v.Fits || v.Needed < v.Available/100*85 || 3*v.Trainable > free {
					continue
				}
				for _, rank := range m.expectAllocation().Attempts[0].RankStats {
					if taken, known := rank.NCCLMemory.Measured.Get(); known && taken > rank.NCCLMemory.Planned {
						t.Errorf("rank %d: NCCL took %d bytes, but the estimate is %d", rank.Rank, taken, rank.NCCLMemory.Planned)
					}
				}
				return
			}
			t.Errorf("none of %d jobs was near the limit and fitted", maxDraws)
		})
	}
}

func TestRunRecordsMemoryOfNCCL(t *testing.T) {
	testtier.Long(t)
	m := countingMachine(t, "a800", 2)
	m.write("run.yaml", fitJob{ranks: 2, model: "qwen2.5-0.5b", strategy: "pipeline", compress: "none"}.config(1024))
	const want = 2*(16*12+128+100) + 16*12 + 146 // two communicators, one peer, and the kernels
	var taken int64
	for _, rank := range m.expectAllocation().Attempts[0].RankStats {
		measured, _ := rank.NCCLMemory.Measured.Get()
		taken = max(taken, measured)
		if rank.NCCLMemory.Planned>>20 != want {
			t.Errorf("rank %d: the estimate is %d MiB, want %d", rank.Rank, rank.NCCLMemory.Planned>>20, want)
		}
	}
	if taken>>20 != want {
		t.Errorf("NCCL took %d MiB, want %d", taken>>20, want)
	}

	// Without NVML, a PCIe card is not known to have NVLink.
	m = countingMachine(t, "bridged", 2)
	m.environment = append(m.environment, "GOFSDP_LIBNVML=/nowhere")
	m.write("run.yaml", fitJob{ranks: 2, model: "qwen2.5-0.5b", strategy: "full_shard", compress: "none"}.config(1024))
	m.expect(1, "train run.yaml", `warning: NCCL took 1\.59 GiB of GPU memory, but the plan allows 440 MiB`)
}

func TestMIGInstancesAreNotJoined(t *testing.T) {
	testtier.Long(t)
	m := countingMachine(t, "h100-mig", 6) // on two GPUs
	const shared = "devices 0 and 1 are MIG instances of the GPU at 0000:01:00.0, .* use --ranks 1"
	m.expect(0, m.initCommand(), "train run.yaml --ranks 1 ", "!--ranks [23]")
	m.expect(0, "plan run.yaml --ranks 1", `\(32 of 132 SMs\)`, "!idle")
	m.expect(2, "train run.yaml --ranks 2", shared)
	m.expect(1, "doctor --gpus 2", `further\s+MIG\s+instance`, "1 usable")
}
