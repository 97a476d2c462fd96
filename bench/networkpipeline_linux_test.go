package bench

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// pipelineJob is one table of BenchmarkNetworkPipeline.
type pipelineJob struct {
	name     string
	loraRank int // 0 for full fine-tuning
	lr       float64
	// pieces, if above 1, divides each rank's sequence into that many shorter ones.
	pieces int
	// At the link's rate, the bytes of the baseline row take transferRatio times the compute time.
	baseline      string
	transferRatio float64
	rows          []string // run by default
	optionalRows  []string // run if -net.rows names them
}

var pipelineJobs = []pipelineJob{
	{
		name: "lora", loraRank: 4, lr: 1e-3, baseline: "full_shard", transferRatio: 9,
		rows:         []string{"pipeline", "full_shard", "replicated", "fsdp2-resharded", "fsdp2-sharded", "torch-replicated", "torch-bfs"},
		optionalRows: []string{"torch-1f1b", "torch-zbv"},
	},
	{
		name: "lora2", loraRank: 4, lr: 1e-3, pieces: 2, baseline: "full_shard", transferRatio: 9,
		rows:         []string{"pipeline", "pipeline-basic", "torch-bfs", "torch-bfs-split", "torch-zbv-split"},
		optionalRows: []string{"torch-1f1b", "torch-1f1b-split", "torch-zbv"},
	},
	{
		name: "full", lr: 1e-4, baseline: "shard_optimizer", transferRatio: 5,
		rows:         []string{"pipeline", "shard_optimizer", "int8", "replicated", "fsdp2-replicated", "torch-zbv"},
		optionalRows: []string{"full_shard", "fsdp2-resharded", "fsdp2-sharded", "torch-1f1b", "torch-bfs"},
	},
}

// pytorchLayouts maps PyTorch's rows to the layouts of peers/network.py.
var pytorchLayouts = map[string]string{
	"fsdp2-resharded": "resharded", "fsdp2-sharded": "sharded", "fsdp2-replicated": "replicated",
	"torch-replicated": "replicated", "torch-1f1b": "1f1b", "torch-bfs": "bfs", "torch-zbv": "zbv",
	"torch-1f1b-split": "1f1b-split", "torch-bfs-split": "bfs-split", "torch-zbv-split": "zbv-split",
}

func isPyTorchRow(name string) bool { return pytorchLayouts[name] != "" }

// calibrationSteps is the number of replicated steps whose median sets the link's rate.
const calibrationSteps = 3

// pipelineRow is one configuration and its measurements.
type pipelineRow struct {
	name  string
	ranks *rankPair
	plan  *fsdp.Plan // nil for PyTorch
	steps []linkStep // by round
}

// BenchmarkNetworkPipeline compares the pipeline with the other strategies and PyTorch; see bench/README.md.
func BenchmarkNetworkPipeline(b *testing.B) {
	for _, job := range pipelineJobs {
		if names := job.selectRows(b, networkCommandLine); len(names) > 0 {
			b.Run(job.name, func(b *testing.B) {
				for b.Loop() {
					job.run(b, *networkCommandLine, names, os.Stdout)
				}
			})
		}
	}
}

func TestNetworkPipelineBenchmark(t *testing.T) {
	testtier.Full(t) // package fsdp tests the pipeline's transfers
	f := smallNetworkFlags(t)
	for _, job := range pipelineJobs {
		t.Run(job.name, func(t *testing.T) {
			for _, row := range job.run(t, *f, job.selectRows(t, f), t.Output()) {
				// Under load, retransmissions add to the headers.
				step, payload := row.steps[0], plannedBytes(row.plan)
				if step.bytes < payload || step.bytes > 1.5*payload+128<<10 {
					t.Errorf("%s: counted %.0f bytes for a payload of %.0f", row.name, step.bytes, payload)
				}
			}
		})
	}
}

func TestNetworkPipelineRowSelection(t *testing.T) {
	for _, c := range []struct{ rows, peers, want string }{
		{"lora", "", "[[pipeline full_shard replicated] [] []]"},
		{"full/torch-1f1b,lora/full_shard,lora/pipeline", "sharded", "[[pipeline full_shard] [] [torch-1f1b]]"},
		{"full,full/int8,full/full_shard", "", "[[] [] [pipeline shard_optimizer int8 replicated full_shard]]"},
	} {
		var got [][]string
		for _, job := range pipelineJobs {
			got = append(got, job.selectRows(t, &networkFlags{rows: c.rows, peers: c.peers}))
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("-net.rows=%s -net.peers=%s selected %v, want %s", c.rows, c.peers, got, c.want)
		}
	}
}

// selectRows returns the job's rows that -net.rows selects. An empty -net.peers omits PyTorch's.
func (j pipelineJob) selectRows(t testing.TB, f *networkFlags) []string {
	var allowed []string
	for _, job := range pipelineJobs {
		allowed = append(allowed, job.name)
		for _, row := range slices.Concat(job.rows, job.optionalRows) {
			allowed = append(allowed, job.name+"/"+row)
		}
	}
	items := parseList(t, "rows", f.rows, allowed...)
	if len(items) == 0 {
		t.Fatal("-net.rows must not be empty")
	}
	return slices.DeleteFunc(slices.Concat(j.rows, j.optionalRows), func(row string) bool {
		selected := slices.Contains(items, j.name+"/"+row) || slices.Contains(items, j.name) && slices.Contains(j.rows, row)
		return !selected || f.peers == "" && isPyTorchRow(row)
	})
}

// run measures the named rows in interleaved rounds, and prints their table.
func (j pipelineJob) run(t testing.TB, f networkFlags, names []string, out io.Writer) []*pipelineRow {
	f.precision = "bf16"
	f.reduce = "bf16"
	f.length = cmp.Or(f.length, 128)
	if j.pieces > 1 {
		f.sequences, f.length = f.sequences*j.pieces, f.length/j.pieces
	}
	if !slices.ContainsFunc(names, isPyTorchRow) {
		f.peers = ""
	}
	f.distinctTokens = 64 // with the default, a few small steps change the loss by less than the tolerance
	n := newNetworkBenchmark(t, &f, out)
	n.burst = 2 * frameBytes // the default would pass most of each shift without delay
	n.base.Mesh, n.settings.LR = ringOfNodes, j.lr
	if j.loraRank > 0 {
		n.base.Adapter = peft.NewSpec(n.base.Model, j.loraRank, 2*float64(j.loraRank), nil)
	}
	unlimited := n.loadGofsdpRow("replicated", n.gofsdp)
	rows := n.loadRows(names, unlimited)

	compute := medianSeconds(n.alternate("unlimited", 0, calibrationSteps, unlimited.ranks)[0])
	rate := plannedBytes(n.rowPlan(j.baseline)) / (j.transferRatio * compute)
	for range f.rounds {
		unlimited.steps = append(unlimited.steps, n.alternate("unlimited", 0, 1, unlimited.ranks)[0]...)
		for _, row := range rows {
			row.steps = append(row.steps, n.alternate("limited", rate, 1, row.ranks)[0]...)
		}
	}
	n.printf("\n%s at %.1f MB/s, where the bytes of %s take %g x %.3f s; medians and ranges, n=%d\n", j.name, rate/1e6, j.baseline, j.transferRatio, compute, f.rounds)
	n.printPipelineTable(rows, unlimited)
	n.printLossError()
	return rows
}

// rowPlan returns rank 0's plan for one of gofsdp's rows.
func (n *networkBenchmark) rowPlan(name string) *fsdp.Plan {
	o := n.base
	switch name {
	case "replicated":
		o.Strategy = fsdp.NoShard
	case "pipeline-basic":
		o.Strategy, o.Overlap = fsdp.Pipeline, false
	case "int8":
		o.Strategy, o.Compress = fsdp.ShardOptimizer, fsdp.Compression{Weights: "int8", Gradients: "int8"}
	default:
		o.Strategy = fsdp.Strategy(name)
	}
	plan, err := fsdp.NewPlan(o)
	n.check(err)
	return plan
}

func (n *networkBenchmark) loadGofsdpRow(name string, ranks *rankPair) *pipelineRow {
	plan := n.rowPlan(name)
	ranks.load(name, rankRequest{Settings: &n.settings, Options: &plan.Options})
	return &pipelineRow{name: name, ranks: ranks, plan: plan}
}

// loadRows starts and warms up the rows. To save memory and time, PyTorch's share one pair
// of processes, and the row that is already loaded keeps its ranks.
func (n *networkBenchmark) loadRows(names []string, loaded *pipelineRow) (rows []*pipelineRow) {
	var pytorch *rankPair
	for i, name := range names {
		switch {
		case name == loaded.name:
			rows = append(rows, &pipelineRow{name: name, ranks: loaded.ranks, plan: loaded.plan})
		case isPyTorchRow(name):
			if pytorch == nil {
				pytorch = n.startPyTorch()
			}
			ranks := &rankPair{testbed: n.testbed, pipes: pytorch.pipes, slot: i}
			ranks.load(name, rankRequest{Task: n.pytorchTask(pytorchLayouts[name])})
			rows = append(rows, &pipelineRow{name: name, ranks: ranks})
		default:
			rows = append(rows, n.loadGofsdpRow(name, n.startGofsdp()))
		}
	}
	return rows
}

// plannedBytes returns the payload that a rank receives in a step.
func plannedBytes(plan *fsdp.Plan) (bytes float64) {
	for _, traffic := range plan.Traffic(plan.MicroBatches) {
		bytes += float64(traffic.Bytes)
	}
	return bytes
}

// printPipelineTable prints Markdown. Predictions are calibrated only on the unlimited row.
func (n *networkBenchmark) printPipelineTable(rows []*pipelineRow, unlimited *pipelineRow) {
	n.printf("| Configuration | Step, s | Time over `%s` | MB sent | Link utilization | Bytes against plan | Time against plan |", rows[0].name)
	n.printf("|---|--:|--:|--:|--:|--:|--:|")
	for _, row := range append(slices.Clone(rows), unlimited) {
		var ratios, sent []float64
		for round, step := range row.steps {
			ratios, sent = append(ratios, step.seconds/rows[0].steps[round].seconds), append(sent, step.bytes)
		}
		seconds := medianSeconds(row.steps)
		ratio := SpreadOf(ratios)
		bytes := SpreadOf(sent).Median
		label := "`" + row.name + "`"
		utilization := ""
		deviations := "|"
		rate := row.steps[0].rate
		if rate == 0 {
			label += ", unlimited link"
		} else {
			utilization = fmt.Sprintf("%.0f%%", 100*bytes/rate/seconds)
		}
		if rate > 0 && row.plan != nil {
			profile := calibrate(unlimited.plan, medianSeconds(unlimited.steps), rate)
			predicted := (predict.Workload{}).Replay(row.plan, profile, 1).Step
			deviations = fmt.Sprintf("%+.1f%% | %+.1f%%", 100*(bytes/plannedBytes(row.plan)-1), 100*(seconds/predicted-1))
		}
		relative := "1"
		if row != rows[0] {
			relative = fmt.Sprintf("%.2f (%.2f to %.2f)", ratio.Median, ratio.Low, ratio.High)
		}
		n.printf("| %s | %.2f | %s | %.1f | %s | %s |", label, seconds, relative, bytes/1e6, utilization, deviations)
	}
	n.printf("")
}
