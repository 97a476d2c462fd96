package preflight

import (
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/balance"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/internal/kernel/rowshape"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

var paddingConfig = flag.String("config", "", "the file for BenchmarkComputedRows, with absolute paths")

// BenchmarkComputedRows counts the busiest of eight GPUs' rows per token of the mean GPU.
func BenchmarkComputedRows(b *testing.B) {
	file, err := os.ReadFile(*paddingConfig)
	if err != nil {
		b.Skip("needs -config; see bench/measurements.md")
	}
	r := planOnEightGPUs(b, file)
	rows, tokens := countLaunchedRows(b, r)
	b.ReportMetric(float64(r.plan.MicroBatches*r.plan.Seqs*r.plan.SeqLen)/tokens, "planned-rows/token")
	b.ReportMetric(rows/tokens, "computed-rows/token")
	b.ReportMetric(r.chosen.Prediction.Step, "predicted-s/step")
}

func TestPlanPricesTheRowsThatTheEngineLaunches(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	var lines strings.Builder
	for i := range 192 {
		fmt.Fprintf(&lines, `{"prompt": "%d", "completion": "%s"}`+"\n", i, strings.Repeat("q", 1+i*i*i/200000))
	}
	path := filepath.Join(t.TempDir(), "rows.jsonl")
	stopOn(t, hubmodel.Write(dir, 2))
	stopOn(t, os.WriteFile(path, []byte(lines.String()), 0o666))
	shape, _ := model.Builtin("smollm2-135m")
	stopOn(t, os.WriteFile(filepath.Join(dir, "config.json"), shape.JSON(), 0o666))
	r := planOnEightGPUs(t, fmt.Appendf(nil, `{model: %q, data: {path: [%q], cache_dir: %q, sequence_length: 128, holdout: 0,
 share_prefixes: false, template: {chat: false}},
 train: {batch: 8, max_examples_per_step: 24, steps: 8, precision: bf16}}`, dir, path, t.TempDir()))
	rows, tokens := countLaunchedRows(t, r)
	if p := r.padding(); p == nil || math.Abs(float64(p.MeanRows)-rows) > 4 || rows > 1.35*tokens {
		t.Errorf("the plan has %+v, and the engine launches %.1f rows for %.1f tokens", p, rows, tokens)
	}
	if got, want := r.stepTokens(), 8*(tokens+1); math.Abs(got-want) > 0.01 { // a run also counts each sequence's last token
		t.Errorf("the plan counts %.1f tokens per step, want %.1f", got, want)
	}
}

func stopOn(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func planOnEightGPUs(t testing.TB, file []byte) *Report {
	var cfg config.Config
	binding := config.Bind(&cfg)
	binding.Load("run.yaml", file)
	for _, assignment := range []string{"scaling.hardware=g6.12xlarge", "scaling.num_workers=8", "scaling.nodes=2"} {
		binding.Set(assignment)
	}
	stopOn(t, binding.Check())
	r, err := New(t.Context(), &cfg, binding.Sources(), 0, autoplan.Agent{}, func(string, ...any) {})
	stopOn(t, err)
	return r
}

// rowCounter is a device that runs nothing, and notes the rows of the last attention that was launched.
type rowCounter struct {
	device.Device
	device.Stream
	rows int
}

func (c *rowCounter) NewStream(name string) device.Stream {
	c.Stream = c.Device.NewStream(name)
	return c
}

func (c *rowCounter) Launch(op device.Op) {
	if op, ok := op.(*device.AttentionBackward); ok {
		c.rows = op.Seqs * op.SeqLen
	}
}

// countLaunchedRows gives all of a run's batches to an engine with a tiny model, one rank after the other.
// It returns the means over the steps of the busiest rank's rows, and of the mean rank's tokens before dealing,
// so a prefix that dealing repeats adds no tokens.
func countLaunchedRows(t testing.TB, r *Report) (rows, tokens float64) {
	cfg, ranks := r.local, r.plan.Mesh.Size()
	src, tok, err := cfg.Train.OpenTokenizer(cfg.Model)
	stopOn(t, err)
	d, err := train.Work{Data: cfg.Data, Train: cfg.Train}.OpenData(t.Context(), src.Config, tok, nil)
	stopOn(t, err)
	defer d.Close()
	sequences, limit := cfg.Train.StepLimits()
	sampler, err := pack.NewSampler(d.Train, sequences)
	stopOn(t, err)

	tiny, _ := model.Builtin("tiny")
	tiny.MaxPositions = r.plan.SeqLen
	plan, err := fsdp.NewPlan(fsdp.Options{
		Model: tiny, Type: r.plan.Type, Train: true, Seqs: r.plan.Seqs, SeqLen: r.plan.SeqLen, Optimizer: r.plan.Optimizer,
		GPU: r.plan.GPU, SkipPadding: r.plan.SkipPadding, SharePrefixes: true,
	})
	stopOn(t, err)
	dev, err := cpu.New(cpu.Options{Threads: 1})
	stopOn(t, err)
	defer dev.Close()
	counter := &rowCounter{Device: dev}
	e, err := fsdp.NewEngine(plan, counter, fsdp.Comms{})
	stopOn(t, err)

	batch := pack.NewPack(plan.Seqs * plan.SeqLen)
	batch.End = make([]int32, len(batch.IDs))
	sequence := func(seq int) pack.Pack {
		part := func(all []int32) []int32 { return all[seq*plan.SeqLen:][:plan.SeqLen] }
		return pack.Pack{
			IDs: part(batch.IDs), Targets: part(batch.Targets), Start: part(batch.Start),
			Pos: part(batch.Pos), End: part(batch.End),
		}
	}
	grid := balance.GridOf(&r.plan.Options, r.plan.MicroBatches)
	steps := cfg.Train.StepsOver(d.Train)
	for step := range steps {
		var packs []packed.Sequence
		for _, ref := range sampler.Step(step) {
			packs = append(packs, d.Train.PackExamples(ref.Epoch, ref.Pack))
			d.Train.Read(ref.Epoch, ref.Pack, sequence(0))
			tokens += float64(rowshape.Filled(sequence(0).Targets))
		}
		busiest := 0
		for _, own := range grid.Packs(packs, limit > 0) {
			launched := 0
			for micro := range slices.Chunk(own, plan.Seqs) {
				for seq, examples := range micro {
					d.Train.ReadExamples(examples, sequence(seq))
				}
				stopOn(t, e.MicroBatch(fsdp.Batch(batch), 1, true))
				launched += counter.rows
			}
			busiest = max(busiest, launched)
		}
		rows += float64(busiest)
	}
	return rows / float64(steps), tokens / float64(steps*ranks)
}
