package gpucheck

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend/selftest"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// Assumed costs that package predict does not model, as durations in seconds or rates per second.
const (
	openSeconds    = 2     // to create a CUDA context and load cached kernels and cuBLAS
	jitSeconds     = 15    // to JIT-compile all kernels; ptxas takes 4 s
	connectSeconds = 2     // to create an NCCL communicator; a rank has two per mesh axis
	hostFLOPS      = 40e9  // of the CPU reference on one core; measured: 45e9 and 120e9
	hostElements   = 200e6 // random weights generated, or results compared, per second; measured: 400e6 on one core
	diskBytes      = 200e6
	timedLaunches  = 8 // launches of an operation too slow for bench.GPU.Seconds to repeat more often
)

// estimator predicts how many seconds each part of a full check takes on one node.
type estimator struct {
	*check
	t  *testing.T
	hw hardware.Profile
}

func (e estimator) must(err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

func (e estimator) config(s Shape) model.Config {
	src, err := model.Resolve(s.Model)
	e.must(err)
	return src.Config
}

// train estimates the seconds to initialize the weights and run training steps on GPUs.
func (e estimator) train(o fsdp.Options, steps int) float64 {
	plan, err := fsdp.NewPlan(o)
	e.must(err)
	return float64(o.Model.NumParams())/hostElements + float64(steps)*(predict.Workload{}).Replay(plan, e.hw, o.Mesh.Size()).Step
}

// trainOnCPU estimates the seconds of the reference training run on the CPU.
func trainOnCPU(o fsdp.Options, steps int) float64 {
	return float64(steps*o.MicroBatches*o.Seqs*o.SeqLen) * o.Model.FLOPsPerToken(o.SeqLen) / hostFLOPS
}

// trainAlone estimates the seconds to train on one GPU, or returns 0 if the model does not fit and the part is not run.
func (e estimator) trainAlone(s Shape, steps int) float64 {
	_, plan, err := s.fit(e.hw.Memory)
	if errors.As(err, &notRunError{}) {
		return 0
	}
	e.must(err)
	return e.train(plan.Options, steps)
}

// collectives estimates the seconds for all collectives in two data types. Each is verified once on the host, and each
// launch moves at most twice the tensor's size.
func (e estimator) collectives(gpus int) float64 {
	seconds := float64(gpus*openSeconds + connectSeconds)
	for _, bytes := range e.Collectives {
		seconds += float64(len(selftest.CollectiveKinds)) * 2 * float64(bytes) * (0.5/hostElements +
			(4+timedCollectives)*2/e.hw.IntraNode.Value)
	}
	return seconds
}

func (e estimator) parts() map[string]float64 {
	gpus := e.hw.GPUs
	ranks := checkMesh.Size()
	tiny := e.config(e.Engine)
	one := e.Engine.options(tiny, e.Engine.Sequences[0])
	all := one
	all.Mesh, all.Strategy = fsdp.Mesh{Across: 1, Within: gpus}, fsdp.FullShard
	largest := e.Models[len(e.Models)-1]
	sharded := largest.options(e.config(largest), 1)
	sharded.Mesh, sharded.Strategy = checkMesh, fsdp.FullShard
	roofline, meshStart := 3*e.Reading.Seconds(), float64(ranks*openSeconds+4*connectSeconds)

	seconds := map[string]float64{
		"loader":      openSeconds,
		"compiled":    openSeconds + jitSeconds,
		"kernels":     openSeconds + e.Kernels.Seconds(),
		"gemm":        openSeconds + roofline,
		"shares":      openSeconds + roofline,
		"graphs":      2 * openSeconds,
		"nccl":        e.collectives(1),
		"nccl-all":    e.collectives(gpus),
		"engine":      2*(openSeconds+e.train(one, e.EngineSteps)) + trainOnCPU(one, e.EngineSteps),
		"engine-all":  float64(gpus*openSeconds+2*connectSeconds) + e.train(all, e.EngineSteps) + trainOnCPU(one, gpus*e.EngineSteps),
		"engine-2x2":  meshStart,
		"engine-ring": 2 * meshStart, // its model is smaller than tiny
		"padding":     openSeconds + e.train(one, e.EngineSteps) + trainOnCPU(one, e.EngineSteps) + e.trainAlone(e.Models[0], 3*e.Timed),
		"memory":      2*(openSeconds+2*connectSeconds) + e.trainAlone(e.Models[0], 1),
		"mesh":        meshStart + e.train(sharded, e.Warm+e.Timed) + 2*float64(sharded.Model.NumParams())/diskBytes,
		"witness":     2 * openSeconds,
		"sustained":   openSeconds + e.Sustained.Seconds(),
	}
	for _, c := range engineCases {
		seconds["engine-2x2"] += e.train(c.sharded(e.Engine, tiny, 0), caseSteps) + trainOnCPU(c.reference(e.Engine, tiny), caseSteps)
	}
	for _, m := range e.Models {
		gemms, err := m.gemms(e.check)
		e.must(err)
		for _, o := range gemms {
			for _, rate := range []hardware.Rate{e.hw.F32, e.hw.BF16} {
				seconds["gemm"] += e.Reading.Seconds()/4 + timedLaunches*float64(o.Cost().FLOPs)/rate.Value
			}
		}
		seconds["training-"+m.Name] = openSeconds + roofline + e.trainAlone(m, e.Warm+e.Timed)
	}
	for _, m := range slices.Concat(e.Models, e.Hybrid) {
		plan, err := m.reducedPlan(e.check)
		e.must(err)
		distinct := map[string]bool{}
		for _, program := range plan.Programs() {
			for _, s := range program.Steps {
				distinct[describe(s.Op)] = true
			}
		}
		seconds["shares"] += e.train(plan.Options, 1+timedLaunches) + float64(len(distinct))*e.Reading.Seconds()/8
	}
	for _, name := range e.quantized { // three operations in NF4, and in each of int8's three passes
		seconds["shares"] += float64(12*len(distinctLinears(e.config(Shape{Model: name})))) * e.Reading.Seconds() / 8
	}
	for _, s := range e.passes { // a training step on as many tokens bounds the setup and the passes
		o, err := s.options(e.Sizes)
		e.must(err)
		seconds["shares"] += e.train(Shape{Length: o.Decoding.CacheLen}.options(o.Model, s.slots), 1)
	}
	for _, s := range e.generation {
		o, err := s.generationOptions(e.Sizes)
		e.must(err)
		seconds["shares"] += e.train(Shape{Length: o.Decoding.CacheLen}.options(o.Model, s.slots), 1)
	}
	e.addRealSizes(seconds, roofline)
	return seconds
}

// addRealSizes adds the parts that measure a profile and time single blocks. All must fit a GPU of 32 GiB.
func (e estimator) addRealSizes(seconds map[string]float64, roofline float64) {
	const operations = 60 // distinct ones in a block's step
	block := func(s Shape) float64 {
		plan, err := s.blockPlan(e.check)
		if errors.As(err, &notRunError{}) && e.hw.Memory < 32<<30 {
			e.t.Logf("%s: %v", e.hw.Name, err)
			return 0
		}
		e.must(err)
		return e.train(plan.Options, 1+timedLaunches) + operations*e.Reading.Seconds()/8
	}
	seconds["rates"] = openSeconds + 2*roofline + block(e.blocks[0]) + block(e.Experts[0])
	seconds["rates-links"] = float64(e.hw.GPUs*openSeconds+connectSeconds) +
		3*(warmCollectives+timedCollectives)*float64(slices.Max(e.Collectives))/e.hw.IntraNode.Value
	for _, s := range e.blocks {
		seconds["block-"+s.Name] = openSeconds + roofline + block(s)
	}
	for _, s := range e.decoding { // filling the caches takes less than a training step on each sequence
		o, err := s.decodingOptions(e.Sizes)
		e.must(err)
		plan, err := fsdp.NewPlan(o)
		e.must(err)
		e.must(e.checkFits(plan, "decoding"))
		seconds[fmt.Sprint("decode-", s.slots)] = openSeconds + 2*roofline + e.train(Shape{Length: s.context}.options(o.Model, 1), s.slots)
	}
	o, err := e.encoder.options(encoderKeepLimit)
	e.must(err)
	plan, err := fsdp.NewPlan(o)
	e.must(err)
	e.must(e.checkFits(plan, "the encoder"))
	if keptBytes(plan) < 1<<30 {
		e.t.Errorf("the encoder keeps only %d bytes of activations", keptBytes(plan))
	}
	seconds["encoder"] = openSeconds + 2*e.train(o, e.Warm+e.Timed)
}

// The estimate omits the PyTorch comparisons, since torch.compile's time cannot be predicted. They run last, in the
// time that remains.
func TestFullCheckFitsTimeLimit(t *testing.T) {
	testtier.Long(t)
	const limit = 10 * 60 // the default of --within
	manual, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range hardware.Names() {
		hw, err := hardware.Load(name)
		if err != nil {
			t.Fatal(err)
		}
		if hardware.ForGPU(hw.GPU).Name != name { // one instance type per GPU
			continue
		}
		machine := &Machine{Report: cuda.Report{Devices: []cuda.Properties{{Memory: hw.Memory}}}}
		seconds, total := estimator{&check{Machine: machine, Sizes: Full()}, t, hw}.parts(), 0.0
		for _, p := range Parts(Full()) {
			if strings.HasPrefix(p.Name, "pytorch-") {
				continue
			}
			if s := seconds[p.Name]; s == 0 || s > p.Within.Seconds() {
				t.Errorf("%s: %s is estimated at %.0f s, want an estimate within its timeout of %v", name, p.Name, s, p.Within)
			}
			total += seconds[p.Name]
		}
		t.Logf("%s: %.0f s: %v", name, total, seconds)
		if total > limit {
			t.Errorf("%s: the check is estimated at %.0f s, and its limit is %d s", name, total, limit)
		}
		if claim := fmt.Sprintf("about %.0f minutes on a %s", total/60, name); name == "g6.12xlarge" && !strings.Contains(string(manual), claim) {
			t.Errorf("README.md does not say %q", claim)
		}
	}
}
