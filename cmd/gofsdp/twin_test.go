package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

var twinsFile = flag.String("twins", "", "file of twins, as TestDrawnJobsStart logs them, to run in place of the fixed set")

// twin is a drawn job with what init and strategy: auto chose for it at real size. It runs with those
// choices on a narrow model, with short rows and few steps.
type twin struct {
	FullTier  bool `json:"full_tier,omitempty"`  // other twins have its kind and its strategy
	GateRanks int  `json:"gate_ranks,omitempty"` // without FULL=1, it runs on this many ranks, with two per node

	Model       string  `json:"model"`
	Start       string  `json:"start"`
	Kind        string  `json:"kind"`
	GPUs        int     `json:"gpus"`
	SizedAtInit bool    `json:"sized_at_init,omitempty"`
	Replay      bool    `json:"replay,omitempty"`
	TrainVision bool    `json:"train_vision,omitempty"`
	Beta        float64 `json:"beta,omitempty"` // of the KL term

	Loss  map[string]string `json:"loss,omitempty"`  // see drawnJob
	Parts map[string]string `json:"parts,omitempty"` // train.freeze and train.unfreeze, by key

	Base         string            `json:"base,omitempty"` // train.lora.base; empty if all weights are trained
	Merge        bool              `json:"merge,omitempty"`
	MicroBatches int               `json:"micro_batches"`
	Auto         map[string]string `json:"auto"` // by key
}

// newTwin takes the real job's config and the output of its plan --json.
func newTwin(t *testing.T, job drawnJob, cfg config.Config, planJSON string) twin {
	var plan struct {
		Parameters   int64
		Trainable    int64 `json:"trainable_parameters"`
		MicroBatches int   `json:"micro_batches"`
		Predicted    []struct {
			Selected bool
			Settings map[string]string
		}
	}
	mustSucceed(t, json.Unmarshal([]byte(planJSON), &plan))
	w := twin{
		Model: job.model, Start: job.start, Kind: job.kind, GPUs: job.gpus, SizedAtInit: job.sizedAtInit, Replay: job.replay,
		MicroBatches: plan.MicroBatches, Beta: cfg.Train.GRPO.Beta, TrainVision: cfg.Train.Vision.Train, Loss: job.loss,
		Parts: job.parts,
	}
	if cfg.Train.LoRA.Rank > 0 || job.parts == nil && plan.Trainable < plan.Parameters {
		w.Base = cfg.Train.LoRA.Base
		w.Merge = cfg.Train.LoRA.Merge
	}
	for _, p := range plan.Predicted {
		if p.Selected {
			w.Auto = p.Settings
		}
	}
	return w
}

func (w twin) name() string {
	weights := "all"
	if w.Base != "" {
		weights = strings.TrimSuffix("lora-"+w.Base, "-auto")
	}
	if w.TrainVision {
		weights += "-tower"
	}
	if w.Parts != nil {
		weights += "-parts"
	}
	if w.Beta > 0 {
		weights += "-kl"
	}
	return fmt.Sprintf("%s-%s-%s-%s-%d", w.Kind, weights, w.strategy(), strings.TrimPrefix(path.Base(w.Model), "Qwen3.5-"), w.GPUs)
}

func (w twin) strategy() string { return w.Auto["scaling.sharding.strategy"] }

func (w twin) usesGateRanks() bool { return w.GateRanks > 0 && !testtier.IsFull() }

func (w twin) ranks() int {
	if w.usesGateRanks() {
		return w.GateRanks
	}
	return min(w.GPUs, 8)
}

func (w twin) nodes() int {
	if w.usesGateRanks() {
		return w.GateRanks / 2
	}
	return (w.GPUs + 3) / 4
}

func (w twin) isGRPO() bool { return w.Kind == "grpo" || w.Kind == "tools" || w.Kind == "episode" }

// layers has the model's pattern of blocks once, or as often as two rounds of a pipeline need.
func (w twin) layers() int {
	if w.strategy() == "pipeline" {
		return 2 * w.ranks()
	}
	return max(len(manualModels()[w.Model].DeltaNet.Pattern), 2)
}

// batch has up to three micro-batches, because the first, a middle one and the last are different programs.
func (w twin) batch() int {
	sequences, _ := strconv.Atoi(w.Auto["train.micro_batch"])
	return w.ranks() * sequences * min(w.MicroBatches, 3)
}

// layoutFlags returns the choices of auto, with the counts of blocks and ranks scaled to the twin's.
func (w twin) layoutFlags() []string {
	settings := maps.Clone(w.Auto)
	realLayers := manualModels()[w.Model].Layers
	for _, key := range []string{"train.recompute_blocks", "train.keep_attention_blocks"} {
		blocks, _ := strconv.Atoi(settings[key])
		settings[key] = fmt.Sprint((blocks*w.layers() + realLayers - 1) / realLayers)
	}
	const meshKey = "scaling.sharding.mesh"
	if across, _, ok := strings.Cut(settings[meshKey], "x"); ok {
		groups, _ := strconv.Atoi(across)
		settings[meshKey] = fmt.Sprintf("%dx%d", groups, w.ranks()/groups)
	}
	return append(setFlags(settings), "--ranks", fmt.Sprint(w.ranks()), "--nodes", fmt.Sprint(w.nodes()))
}

func setFlags(settings map[string]string) (flags []string) {
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		flags = append(flags, "--set", key+"="+settings[key])
	}
	return flags
}

// TestScaledDownJobsFinish runs a twin, which is a real job scaled down to a tiny model, for each strategy
// that auto has chosen for each objective, with and without LoRA.
func TestScaledDownJobsFinish(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	runTwins(t, "testdata/twins/cpu.jsonl", "cpu")
}

func runTwins(t *testing.T, file, device string) {
	if *twinsFile != "" {
		file = *twinsFile
	}
	content, err := os.ReadFile(file)
	mustSucceed(t, err)
	bases := newTwinBases(t)
	for line := range bytes.Lines(content) {
		var w twin
		mustSucceed(t, json.Unmarshal(line, &w))
		t.Run(w.name(), func(t *testing.T) {
			if w.FullTier {
				testtier.Full(t)
			}
			t.Parallel()
			w.run(t, bases, device)
		})
	}
}
