package gpucheck

import (
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/model"
)

// Sizes are the problem sizes and durations of the parts. Full returns those for real GPUs.
type Sizes struct {
	Models []Shape // models whose GEMMs, operations and training steps are measured
	Hybrid []Shape // models with Gated DeltaNet, of which only the operations are measured
	// Experts are mixtures of experts, of which only the operations of one block are measured, in
	// full fine-tuning and in QLoRA. The first of Sequences is used.
	Experts []Shape
	Layers  int // layers to keep when only the shapes of a model's operations matter

	Kernels time.Duration // how long to run random kernel cases; one round always runs

	Copy      int64         // bytes of the bandwidth test's copy; must exceed all caches
	Edge      int           // M, N and K of the GEMM that measures peak throughput
	Reading   time.Duration // duration of one measurement of peak bandwidth or throughput
	Sustained time.Duration // duration of the sustained-throughput GEMM run

	GraphOps int // operations in the list that the CUDA graph test launches

	Collectives []int64 // unsharded tensor sizes of the timed collectives, in bytes

	Engine      Shape // the small model that is trained on GPU and CPU
	EngineSteps int

	Rounds, Warm, Timed int // training benchmarks: runs per variant, and warm-up and timed steps per run

	quantized  []string // models whose GEMMs are timed in NF4 and int8
	int8Rows   int      // of the int8 GEMMs of training
	sampling   []samplingShape
	passes     []passShape
	generation []passShape // timed from end to end

	blocks   []Shape     // of which the first block is timed on one sequence. The first also gives the rate of attention
	decoding []passShape // timed with full caches
	encoder  encoderShape
}

// Shape is a model with the sequence length and batch sizes to train it at.
type Shape struct {
	Name      string // suffix of part names, as in training-0.5b
	Model     string // a name that model.Resolve knows
	Length    int    // tokens per sequence
	Sequences []int  // candidate batch sizes; the first that fits in GPU memory is used
}

// Full returns the problem sizes for checking real GPUs.
func Full() Sizes {
	batchSizes := []int{16, 8, 4, 2, 1}
	return Sizes{
		Models: []Shape{
			{"0.5b", "qwen2.5-0.5b", 1024, batchSizes},
			{"1.5b", "qwen2.5-1.5b", 1024, batchSizes},
		},
		Hybrid:  []Shape{{"3.5-0.8b", "qwen3.5-0.8b", 1024, batchSizes}},
		Experts: []Shape{{"30b-a3b", "qwen3-30b-a3b", 2048, []int{4}}},
		Layers:  2, Kernels: 30 * time.Second,
		Copy: 1 << 30, Edge: 8192, Reading: 200 * time.Millisecond, Sustained: time.Minute,
		GraphOps:    200,
		Collectives: []int64{64 << 10, 1 << 20, 16 << 20, 256 << 20},
		Engine:      Shape{"tiny", "tiny", 128, []int{4}}, EngineSteps: 10,
		Rounds: 2, Warm: 2, Timed: 8,
		quantized: []string{"qwen3.5-27b"}, int8Rows: 2048, sampling: []samplingShape{{1, 248320}, {64, 248320}},
		passes: []passShape{
			{model: "qwen3.5-9b", slots: 32, context: 512, rowsPerSlot: 8},
			{model: "qwen3.5-9b", slots: 32, context: 512, rowsPerSlot: 8, nf4: true},
		},
		generation: []passShape{{model: "qwen3.5-2b", slots: 64, context: 128}, {model: "qwen3.5-2b", slots: 64, context: 128, nf4: true}},
		blocks: []Shape{
			{"7b-4k", "qwen2.5-7b", 4096, nil},
			{"7b-32k", "qwen2.5-7b", 32768, nil},
			{"deltanet-4k", "qwen3.5-9b", 4096, nil},
			{"deltanet-32k", "qwen3.5-9b", 32768, nil},
		},
		decoding: []passShape{{model: "qwen2.5-7b", slots: 1, context: 8192}, {model: "qwen2.5-7b", slots: 128, context: 8192}},
		encoder:  encoderShape{model: "qwen2.5-vl-7b", layers: 8, imageTokens: 1024},
	}
}

// Short returns tiny problem sizes that exercise every part when timings do not matter, as on the simulator.
func Short() Sizes {
	return Sizes{
		Models: []Shape{{"tiny", "tiny", 24, []int{1}}},
		Layers: 1, Copy: 64 << 10, Edge: 64, Reading: time.Millisecond, Sustained: 20 * time.Millisecond,
		GraphOps: 5, Collectives: []int64{4 << 10, 40 << 10},
		Engine: Shape{"tiny", "tiny", 24, []int{2}}, EngineSteps: 3,
		Rounds: 2, Warm: 1, Timed: 2,
		quantized: []string{"tiny"}, int8Rows: 2, sampling: []samplingShape{{2, 2100}},
		passes:     []passShape{{model: "tiny", slots: 1, context: 1, rowsPerSlot: 2}},
		generation: []passShape{{model: "tiny", slots: 1, context: 2, nf4: true}},
		blocks:     []Shape{{"tiny", "tiny", 24, nil}},
		decoding:   []passShape{{model: "tiny", slots: 2, context: 3}},
		encoder:    encoderShape{model: "tiny", vision: windowedVision, layers: 1, imageTokens: 4},
	}
}

// maxMemoryFraction is the largest fraction of GPU memory that a plan may use in this check. The rest is left for
// overhead, and for PyTorch, which needs more memory at the same batch size.
const maxMemoryFraction = 0.6

// options returns the plan options for training on one rank in bf16.
func (s Shape) options(c model.Config, sequences int) fsdp.Options {
	return fsdp.Options{
		Model: c, Type: device.BF16, Train: true, Seqs: sequences, SeqLen: s.Length, MicroBatches: 1,
		Recompute: fsdp.RecomputeNone, Optimizer: adamW,
	}
}

// adamW holds typical AdamW hyperparameters of a training run.
var adamW = fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-8, WeightDecay: 0.1}

// fit returns the first batch size in s.Sequences that fits a GPU with memory bytes, and its plan.
func (s Shape) fit(memory int64) (sequences int, plan *fsdp.Plan, err error) {
	src, err := model.Resolve(s.Model)
	if err != nil {
		return 0, nil, err
	}
	var planned int64
	for _, sequences = range s.Sequences {
		if plan, err = fsdp.NewPlan(s.options(src.Config, sequences)); err != nil {
			return 0, nil, err
		}
		if planned, _ = plan.Apart(); float64(planned) <= maxMemoryFraction*float64(memory) {
			return sequences, plan, nil
		}
	}
	return 0, nil, notRun("training %s with %s needs %s; the GPU has %s, and this check uses at most %.0f %% of it",
		s.Model, text.Count(sequences, "sequence"), text.Bytes(planned), text.Bytes(memory), 100*maxMemoryFraction)
}

// checkFits returns a notRunError if a plan needs more of the GPU's memory than this check uses.
func (c *check) checkFits(plan *fsdp.Plan, work string) error {
	planned, _ := plan.Apart()
	if memory := c.first().Memory; float64(planned) > maxMemoryFraction*float64(memory) {
		return notRun("%s needs %s; the GPU has %s, and this check uses at most %.0f %% of it",
			work, text.Bytes(planned), text.Bytes(memory), 100*maxMemoryFraction)
	}
	return nil
}

// densePeak returns the dense bf16 FLOP/s from NVIDIA's data sheet for a GPU name as nvidia-smi prints it, or 0 if the
// GPU is unknown.
func densePeak(name string) float64 {
	return densePeaks[strings.TrimPrefix(name, "simulated ")] * 1e12
}

// densePeaks holds dense bf16 TFLOP/s by GPU name: half of the data sheets' values with sparsity.
var densePeaks = map[string]float64{
	"NVIDIA L4":             121,
	"NVIDIA L40S":           362,
	"NVIDIA A10G":           70,
	"NVIDIA A100-SXM4-40GB": 312, "NVIDIA A100-SXM4-80GB": 312, "NVIDIA A100-PCIE-40GB": 312, "NVIDIA A100 80GB PCIe": 312,
	"NVIDIA H100 80GB HBM3": 989, "NVIDIA H100 PCIe": 756, "NVIDIA H100 NVL": 835,
	"NVIDIA H200": 989, "NVIDIA H200 NVL": 835,
}
