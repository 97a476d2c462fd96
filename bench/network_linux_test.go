package bench

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

type networkFlags struct {
	links, strategies, peers, rows          string
	model, precision, reduce, options, tcp  string
	length, sequences, microBatches, rounds int
	compile                                 bool

	distinctTokens int // in the training data; 0 for a sixteenth of the vocabulary
}

func newNetworkFlags(set *flag.FlagSet) *networkFlags {
	f := new(networkFlags)
	set.StringVar(&f.links, "net.links", "half,equal,tenfold", "transfer times, relative to compute time")
	set.StringVar(&f.strategies, "net.strategies", "no_shard,shard_optimizer,shard_grad_op,full_shard,auto", "the first sets the rate of the equal link; the last is paired with FSDP2")
	set.StringVar(&f.peers, "net.peers", "sharded,replicated", "FSDP2 layouts to compare with")
	set.StringVar(&f.rows, "net.rows", "lora,lora2,full", "rows of BenchmarkNetworkPipeline: JOB for its default rows, or JOB/ROW")
	set.BoolVar(&f.compile, "net.compile", true, "use torch.compile")
	set.StringVar(&f.model, "net.model", "bench-98m", "built-in model")
	set.StringVar(&f.precision, "net.precision", "f32", "compute dtype")
	set.StringVar(&f.reduce, "net.reduce", "f32", "gradient reduction dtype")
	set.StringVar(&f.options, "net.options", "{}", "fields of fsdp.Options to override, as JSON")
	set.StringVar(&f.tcp, "net.tcp", "cubic", "TCP congestion control")
	set.IntVar(&f.length, "net.length", 0, "tokens per sequence (default 512; 128 in BenchmarkNetworkPipeline)")
	set.IntVar(&f.sequences, "net.sequences", 1, "sequences per micro-batch")
	set.IntVar(&f.microBatches, "net.micro-batches", 1, "micro-batches per step")
	set.IntVar(&f.rounds, "net.rounds", 3, "timed steps per configuration and link; BenchmarkNetwork runs one on the tenfold link")
	return f
}

var networkCommandLine = newNetworkFlags(flag.CommandLine)

// BenchmarkNetwork trains on two nodes with a rate-limited link; see bench/README.md.
func BenchmarkNetwork(b *testing.B) {
	for b.Loop() {
		runNetworkBenchmark(b, networkCommandLine, os.Stdout)
	}
}

// smallNetworkFlags returns the smallest settings, or skips a test that cannot create the nodes.
func smallNetworkFlags(t *testing.T) *networkFlags {
	testtier.Long(t)
	if err := exec.Command("unshare", strings.Fields("--net --pid --fork --mount-proc tc qdisc add dev lo root tbf rate 1gbit burst 1m limit 1m")...).Run(); err != nil {
		t.Skipf("needs root, util-linux and iproute2: %v", err)
	}
	f := newNetworkFlags(new(flag.FlagSet))
	f.model = "tiny"
	f.length = 16
	f.rounds = 1
	f.strategies = "no_shard,auto"
	f.peers = ""
	return f
}

func TestNetworkBenchmark(t *testing.T) {
	n := runNetworkBenchmark(t, smallNetworkFlags(t), t.Output())

	// An all-reduce between two ranks sends every gradient once in each direction.
	step, payload := n.results[0].steps["tenfold"][0], 4*float64(n.base.Model.NumParams())
	if step.bytes < payload || step.bytes > 1.5*payload {
		t.Errorf("counted %.0f bytes for a payload of %.0f", step.bytes, payload)
	}
	if step.utilization() > 1.05 {
		t.Errorf("the rate limit had no effect: %+v", step)
	}
}

// transferRatios maps each link speed's name to its ratio of transfer time to compute time.
var transferRatios = map[string]float64{"half": 0.5, "equal": 1, "tenfold": 10}

type networkBenchmark struct {
	*testbed
	*networkFlags
	out      io.Writer
	layouts  []string // FSDP2 layouts to compare with: sharded, replicated
	settings StepSettings
	base     fsdp.Options
	gofsdp   *rankPair

	equalLink        hardware.Profile // profile of the link whose transfer time equals the first strategy's compute time
	results          []strategyResult
	predictionErrors []float64
}

type strategyResult struct {
	name  string
	steps map[string][]linkStep // indexed by link name, then round
}

func medianSeconds(steps []linkStep) float64 {
	var seconds []float64
	for _, s := range steps {
		seconds = append(seconds, s.seconds)
	}
	return SpreadOf(seconds).Median
}

// parseList splits the comma-separated value of flag -net.name and checks its items.
func parseList(t testing.TB, name, value string, allowed ...string) []string {
	items := strings.Fields(strings.ReplaceAll(value, ",", " "))
	for _, item := range items {
		if !slices.Contains(allowed, item) {
			t.Fatalf("-net.%s: %q is not one of %v", name, item, allowed)
		}
	}
	return items
}

// newNetworkBenchmark starts the nodes and gofsdp's ranks, and prints the table's header.
func newNetworkBenchmark(t testing.TB, f *networkFlags, out io.Writer) *networkBenchmark {
	layouts := parseList(t, "peers", f.peers, "sharded", "replicated")
	parseList(t, "model", f.model, model.BuiltinNames()...)
	parseList(t, "precision", f.precision, "f32", "bf16")
	parseList(t, "reduce", f.reduce, "f32", "bf16")
	f.length = cmp.Or(f.length, 512)
	if min(f.length, f.sequences, f.microBatches, f.rounds) < 1 {
		t.Fatal("-net.length, -net.sequences, -net.micro-batches and -net.rounds must be positive")
	}
	n := &networkBenchmark{testbed: newTestbed(t, f.tcp, len(layouts) > 0), networkFlags: f, out: out, layouts: layouts}
	n.prepare()
	n.printf("%s, %d x %d x %d tokens per rank, %s compute, %s reduction, TCP %s", f.model, f.microBatches, f.sequences, f.length, f.precision, f.reduce, f.tcp)
	n.printf("%-17s %-9s %7s %7s %8s %11s %11s", "configuration", "link", "MB", "MB/s", "seconds", "utilization", "predicted s")
	return n
}

func runNetworkBenchmark(t testing.TB, flags *networkFlags, out io.Writer) *networkBenchmark {
	f := *flags
	links := parseList(t, "links", f.links, "half", "equal", "tenfold")
	// With one rank per node, the hybrid strategies equal no_shard and shard_optimizer, so they are omitted.
	strategies := parseList(t, "strategies", f.strategies, "no_shard", "shard_optimizer", "shard_grad_op", "full_shard", "auto")
	if len(strategies) == 0 || strategies[0] == "auto" {
		t.Fatal("-net.strategies must start with an explicit strategy, which calibrates auto")
	}
	if len(links) == 0 {
		t.Fatal("-net.links must not be empty")
	}
	if !slices.Contains(links, "equal") {
		f.peers = ""
	}
	n := newNetworkBenchmark(t, &f, out)
	for _, strategy := range strategies {
		n.measureStrategy(strategy, links)
	}
	n.printf("=> prediction error, %%: %s", formatSpread(n.predictionErrors))
	if n.gofsdp.name == "auto" && slices.Contains(links, "equal") {
		n.compareAuto()
	}
	n.comparePyTorch(n.gofsdp, "equal", n.equalLink.InterNode.Value)
	n.printLossError()
	return n
}

func (n *networkBenchmark) printLossError() {
	n.printf("=> largest relative loss difference: %.1e (loss %.3f to %.3f)", n.lossError, n.losses[0], n.losses[len(n.losses)-1])
}

func (n *networkBenchmark) prepare() {
	dtypes := map[string]device.DType{"f32": device.F32, "bf16": device.BF16}
	config, _ := model.Builtin(n.model)
	n.settings = StepSettings{
		Model: n.model, Length: n.length, Sequences: n.sequences,
		Precision: dtypes[n.precision], Optimizer: defaultOptimizer, LR: 1e-4, Clip: 1,
	}
	n.base = n.settings.options(config, StepCase{Mesh: twoNodes, MicroBatches: n.microBatches, Recompute: fsdp.RecomputeNone}, 0)
	n.base.ReduceType = dtypes[n.reduce]
	overrides := json.NewDecoder(strings.NewReader(n.options))
	overrides.DisallowUnknownFields()
	if err := overrides.Decode(&n.base); err != nil {
		n.Fatalf("-net.options: %v", err)
	}
	n.tolerance = 1e-4
	if n.precision == "bf16" || n.reduce == "bf16" {
		n.tolerance = 2e-3
	}
	n.settings.Start, n.settings.Tokens = n.writeInputs(config, n.length, cmp.Or(n.distinctTokens, config.Vocab/16))
	n.gofsdp = n.startGofsdp()
}

func (n *networkBenchmark) plan(strategy string) *fsdp.Plan {
	o := n.base
	o.Strategy = fsdp.Strategy(strategy)
	if strategy == "auto" {
		best, err := predict.Search{Base: n.base, Free: predict.Strategy | predict.Schedule, Hardware: n.equalLink, RanksPerNode: 1}.Best()
		n.check(err)
		o = best.Plan.Options
		n.printf("auto chose %s (KeepWeights %t, KeepStepWeights %t, LateReduce %t, Prefetch %d)", o.Strategy, o.KeepWeights, o.KeepStepWeights, o.LateReduce, o.Prefetch)
	}
	plan, err := fsdp.NewPlan(o)
	n.check(err)
	return plan
}

// measureStrategy times a strategy on each link. Every round starts with a step without a
// rate limit, whose time and bytes determine that round's link rates.
func (n *networkBenchmark) measureStrategy(strategy string, links []string) {
	plan := n.plan(strategy)
	n.gofsdp.load(strategy, rankRequest{Settings: &n.settings, Options: &plan.Options})
	steps := map[string][]linkStep{}
	for round := range n.rounds {
		unlimited := n.gofsdp.step(0)
		steps["unlimited"] = append(steps["unlimited"], unlimited)
		n.printf("%s", formatStep(strategy, "unlimited", unlimited))
		if len(n.results) == 0 && round == 0 {
			n.equalLink = calibrate(plan, unlimited.seconds, unlimited.bytes/unlimited.seconds)
		}
		for _, link := range links {
			rate := unlimited.bytes / (transferRatios[link] * unlimited.seconds)
			if link == "equal" {
				rate = n.equalLink.InterNode.Value
			} else if link == "tenfold" && round > 0 {
				continue
			}
			predicted := (predict.Workload{}).Replay(plan, calibrate(plan, unlimited.seconds, rate), 1).Step
			step := n.gofsdp.step(rate)
			steps[link] = append(steps[link], step)
			n.predictionErrors = append(n.predictionErrors, 100*math.Abs(predicted/step.seconds-1))
			n.printf("%s %11.3f", formatStep(strategy, link, step), predicted)
		}
	}
	if half := steps["half"]; half != nil {
		n.printf("=> %s, step time on the half link over unlimited: %s", strategy, formatRatios(half, steps["unlimited"]))
		// Step time and kernel time come from the same step, so their ratio is less sensitive to machine noise.
		var exposed []float64
		for _, s := range half {
			exposed = append(exposed, s.seconds/s.compute)
		}
		n.printf("=> %s, step time on the half link over its kernel time: %s", strategy, formatSpread(exposed))
	}
	n.results = append(n.results, strategyResult{strategy, steps})
}

// calibrate returns a CPU profile with the given link rate, whose other rates
// are scaled to reproduce the step time on the unlimited link.
func calibrate(plan *fsdp.Plan, unlimitedSeconds, rate float64) hardware.Profile {
	p := hardware.ForCPU()
	p.InterNode.Value = 1e12
	scale := (predict.Workload{}).Replay(plan, p, 1).Step / unlimitedSeconds
	for _, r := range []*hardware.Rate{&p.F32, &p.BF16, &p.MemoryBandwidth, &p.HostBandwidth} {
		r.Value *= scale
	}
	p.InterNode.Value = rate
	return p
}

// compareAuto reruns the auto strategy interleaved with the fastest explicit one. Their
// earlier steps were minutes apart, and a minimum of noisy times is biased.
func (n *networkBenchmark) compareAuto() {
	fastest := slices.MinFunc(n.results[:len(n.results)-1], func(a, b strategyResult) int {
		return cmp.Compare(medianSeconds(a.steps["equal"]), medianSeconds(b.steps["equal"]))
	}).name
	other := n.startGofsdp()
	other.load(fastest, rankRequest{Settings: &n.settings, Options: &n.plan(fastest).Options})
	steps := n.alternate("equal", n.equalLink.InterNode.Value, n.rounds, n.gofsdp, other)
	n.printf("=> auto, step time over the fastest strategy (%s): %s", fastest, formatRatios(steps[0], steps[1]))
}

// alternate runs one training step of each configuration in turn, rounds times, on one link. It returns
// the measurements by configuration and round.
func (n *networkBenchmark) alternate(link string, rate float64, rounds int, pairs ...*rankPair) [][]linkStep {
	steps := make([][]linkStep, len(pairs))
	for range rounds {
		for i, p := range pairs {
			step := p.step(rate)
			steps[i] = append(steps[i], step)
			n.printf("%s", formatStep(p.name, link, step))
		}
	}
	return steps
}

// comparePyTorch interleaves the steps of each FSDP2 layout with gofsdp's, and prints the speedup.
func (n *networkBenchmark) comparePyTorch(gofsdp *rankPair, link string, rate float64) {
	if len(n.layouts) == 0 {
		return
	}
	peer := n.startPyTorch()
	for _, layout := range n.layouts {
		peer.load("FSDP2 "+layout, rankRequest{Task: n.pytorchTask(layout)})
		steps := n.alternate(link, rate, n.rounds, peer, gofsdp)
		n.printf("=> %s, speedup over %s on the %s link: %s", gofsdp.name, peer.name, link, formatRatios(steps[0], steps[1]))
	}
}

// pytorchTask describes the training to peers/network.py.
func (n *networkBenchmark) pytorchTask(layout string) map[string]any {
	s := n.settings
	task := map[string]any{
		"layout": layout, "compile": n.compile,
		"start": s.Start, "tokens": s.Tokens, "precision": n.precision, "reduce": n.reduce, "micro_batches": n.microBatches,
		"work": map[string]int{"length": s.Length, "sequences": s.Sequences},
		"optimizer": map[string]float64{
			"lr": s.LR, "clip": s.Clip, "beta1": defaultOptimizer.Beta1, "beta2": defaultOptimizer.Beta2,
			"eps": defaultOptimizer.Eps, "weight_decay": defaultOptimizer.WeightDecay,
		},
	}
	if n.base.Adapter != nil {
		task["adapter"] = n.writeAdapter(n.base.Model, n.base.Adapter)
	}
	return task
}

func (n *networkBenchmark) printf(format string, args ...any) {
	fmt.Fprintf(n.out, format+"\n", args...)
}

func formatStep(name, link string, s linkStep) string {
	if s.rate == 0 {
		return fmt.Sprintf("%-17s %-9s %7.1f %7s %8.3f", name, link, s.bytes/1e6, "", s.seconds)
	}
	return fmt.Sprintf("%-17s %-9s %7.1f %7.1f %8.3f %10.1f%%", name, link, s.bytes/1e6, s.rate/1e6, s.seconds, 100*s.utilization())
}

// formatRatios summarizes a's step times over b's, paired by round.
func formatRatios(a, b []linkStep) string {
	ratios := make([]float64, len(a))
	for i := range a {
		ratios[i] = a[i].seconds / b[i].seconds
	}
	return formatSpread(ratios)
}

func formatSpread(values []float64) string {
	s := SpreadOf(values)
	return fmt.Sprintf("median %.3f (%.3f to %.3f, n=%d)", s.Median, s.Low, s.High, s.Count)
}
