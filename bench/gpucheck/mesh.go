package gpucheck

import (
	"context"
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/model"
)

// checkMesh is the smallest mesh with two axes. It gives each GPU four communicators, as a run on two nodes does.
var checkMesh = fsdp.Mesh{Across: 2, Within: 2}

// meshConfig sets every option that gofsdp train would otherwise choose, so the run uses the plan that meshMemory
// sizes.
const meshConfig = `model: %q
data: {path: [random], sequence_length: %d}
train: {steps: %d, batch: %d, precision: bf16, export: bf16, weights: fresh, baseline: none, head_rows: 2048}
scaling: {device: %s, num_workers: %d, sharding: {mesh: "%v", strategy: full_shard, reduce_dtype: f32, prefetch: 1, overlap: full}}
run: {storage_path: %q, name: run}
`

// mesh runs gofsdp train on the largest model. Unlike the other multi-GPU parts it has one process per GPU, so it
// covers NCCL's interprocess buffers and models that do not fit on one GPU.
func mesh(ctx context.Context, c *check) error {
	shape, ranks := c.Models[len(c.Models)-1], checkMesh.Size()
	if n, _ := c.multipleGPUs(); n < ranks {
		return notRun("needs %d GPUs; this machine has %s available", ranks, text.Count(n, "GPU"))
	}
	planned, err := shape.meshMemory()
	if err != nil {
		return err
	}
	if memory := c.first().Memory; float64(planned) > maxMemoryFraction*float64(memory) {
		return notRun("training %s needs %s per GPU; the GPU has %s, and this check uses at most %.0f %% of it",
			shape.Model, text.Bytes(planned), text.Bytes(memory), 100*maxMemoryFraction)
	}
	stop := c.sampleMemory()
	rates, nccl, err := c.trainOnMesh(ctx, shape)
	peak := stop()
	if err != nil {
		return err
	}
	if want := c.Warm + c.Timed; len(rates) != want {
		return fmt.Errorf("gofsdp train recorded %s, want %d", text.Count(len(rates), "step"), want)
	}
	rate := bench.SpreadOf(rates[c.Warm:]).Median
	c.metric("training tokens/s", rate)
	var measured, overhead any // empty without NVML
	if peak > 0 {
		measured, overhead = float64(peak), float64(peak-planned)
		c.metric("peak GPU memory", float64(peak))
	}
	t := c.table(fmt.Sprintf("%s, full_shard on a %v mesh", shape.title(ranks), checkMesh),
		Column{"step time", Second}, Column{"tokens/s", Tokens}, Column{"planned buffers", Byte},
		Column{"peak memory (NVML)", Byte}, Column{"overhead", Byte}, Column{"NCCL, estimated", Byte}, Column{"NCCL, measured", Byte})
	var taken any
	if bytes, known := nccl.Measured.Get(); known {
		taken = float64(bytes)
	}
	t.add(float64(ranks*shape.Length)/rate, rate, float64(planned), measured, overhead, float64(nccl.Planned), taken)
	t.Note = fmt.Sprintf("Median of %d steps on random tokens. Memory is that of rank 0's GPU, sampled once per second if NVML is available. Overhead covers the CUDA context, kernels, cuBLAS and four NCCL communicators. Both mesh axes are on this machine, so the network between nodes is not tested.", c.Timed)
	return nil
}

// meshMemory returns the size of rank 0's planned GPU buffers under meshConfig.
func (s Shape) meshMemory() (int64, error) {
	src, err := model.Resolve(s.Model)
	if err != nil {
		return 0, err
	}
	o := s.options(src.Config, 1)
	o.Mesh = checkMesh
	o.Strategy = fsdp.FullShard
	o.Prefetch = 1
	o.Eval = true
	o.Overlap, o.HeadRows = true, 2048
	plan, err := fsdp.NewPlan(o)
	if err != nil {
		return 0, err
	}
	bytes, _ := plan.Apart()
	return bytes, nil
}

// trainOnMesh trains in a temporary directory. It returns each step's tokens per second, and NCCL's memory on the
// rank where that is largest.
func (c *check) trainOnMesh(ctx context.Context, s Shape) (rates []float64, nccl record.Memory, err error) {
	dir, err := os.MkdirTemp("", "gofsdp-mesh-")
	if err != nil {
		return nil, nccl, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	device := "cuda"
	ranks := checkMesh.Size()
	file := filepath.Join(dir, "run.yaml")
	if c.Simulated {
		device = "sim"
	}
	config := fmt.Appendf(nil, meshConfig, s.Model, s.Length, c.Warm+c.Timed, ranks, device, ranks, checkMesh, dir)
	if err := os.WriteFile(file, config, 0o600); err != nil {
		return nil, nccl, err
	}
	if output, err := c.start(ctx, c.Gofsdp, "train", file); err != nil {
		return nil, nccl, fmt.Errorf("gofsdp train: %w: %s\noutput:\n%s", err, lastLines(output, 1), output)
	}
	run, err := record.Open(filepath.Join(dir, "run"))
	if err != nil {
		return nil, nccl, err
	}
	rates, err = readColumn(run.ProgressFile(), "tokens_per_second")
	return rates, largestNCCLMemory(run), err
}

// largestNCCLMemory returns the largest of the ranks' figures, which is zero if the run has no record.
func largestNCCLMemory(dir *record.Dir) (largest record.Memory) {
	run, err := dir.ReadRun()
	if err != nil {
		return largest
	}
	most := int64(-1)
	for _, attempt := range run.Attempts {
		for _, rank := range attempt.RankStats {
			if bytes, _ := rank.NCCLMemory.Measured.Get(); bytes > most {
				largest, most = rank.NCCLMemory, bytes
			}
		}
	}
	return largest
}

// readColumn returns the non-empty values in a column of a CSV file.
func readColumn(path, name string) (values []float64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	rows, err := csv.NewReader(f).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(rows) == 0 || !slices.Contains(rows[0], name) {
		return nil, fmt.Errorf("%s has no column %s", path, name)
	}
	column := slices.Index(rows[0], name)
	for _, row := range rows[1:] {
		if row[column] == "" {
			continue
		}
		x, err := strconv.ParseFloat(row[column], 64)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		values = append(values, x)
	}
	return values, nil
}

// sampleMemory polls the first GPU's memory use until stop is called. stop returns the largest increase over the
// initial value, or 0 without NVML.
func (c *check) sampleMemory() (stop func() int64) {
	before, ok := c.usedByNVML()
	if !ok {
		return func() int64 { return 0 }
	}
	result := make(chan int64)
	go func() {
		var peak int64
		for {
			if used, ok := c.usedByNVML(); ok {
				peak = max(peak, used-before)
			}
			select {
			case result <- peak:
				return
			case <-time.After(time.Second):
			}
		}
	}()
	return func() int64 { return <-result }
}
