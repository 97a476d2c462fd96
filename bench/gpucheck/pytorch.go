package gpucheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/bench/scenario"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

// The names of the two variants in the PyTorch comparison.
const (
	gofsdpVariant  = "gofsdp"
	pytorchVariant = "PyTorch, compiled"
)

// probeScript prints the PyTorch and transformers versions, or fails if the PyTorch baseline lacks a dependency.
const probeScript = `
import os, shutil, sys
import numpy, safetensors, torch, transformers
if not torch.cuda.is_available():
    sys.exit("PyTorch %s found no GPU" % torch.__version__)
if shutil.which(os.environ.get("CXX", "g++")) is None:
    sys.exit("torch.compile needs a C++ compiler, and there is none")
try:  # on first use, Triton builds its driver binding, which needs a C compiler and Python's headers
    import triton
    triton.runtime.driver.active.get_current_target()
except Exception as e:
    sys.exit("torch.compile needs Triton with a C compiler and Python's headers: " + " ".join(str(e).split()))
print("PyTorch", torch.__version__, "transformers", transformers.__version__)
`

// pytorch returns the part that compares gofsdp's training speed and losses with PyTorch's, in alternating runs.
func pytorch(s Shape) func(context.Context, *check) error {
	return func(ctx context.Context, c *check) error {
		script := filepath.Join(c.Tools, "bench", "peers", "fsdp2.py")
		if _, err := os.Stat(script); err != nil {
			return notRun("%s was not found", script)
		}
		python, versions, err := c.python(ctx)
		if err != nil {
			return err
		}
		sequences, _, err := s.fit(c.first().Memory)
		if err != nil {
			return err
		}
		return c.compare(ctx, s, sequences, python, versions)
	}
}

// python returns the first interpreter that can run the PyTorch baseline, and its package versions.
func (c *check) python(ctx context.Context) (path, versions string, err error) {
	if len(c.Pythons) == 0 {
		return "", "", notRun("Python was not found; set GOFSDP_PYTHON to an interpreter with PyTorch")
	}
	var why []string
	for _, path := range c.Pythons {
		output, err := c.start(ctx, path, "-c", probeScript)
		if err == nil {
			return path, output, nil
		}
		if ctx.Err() != nil {
			return "", "", ctx.Err()
		}
		why = append(why, fmt.Sprintf("%s: %s", path, lastLines(output, 1)))
	}
	return "", "", notRun("no Python can run the PyTorch baseline; set GOFSDP_PYTHON to one that can (%s)", strings.Join(why, "; "))
}

// compare runs gofsdp and PyTorch alternately, reports their throughput, and fails if their losses differ.
func (c *check) compare(ctx context.Context, s Shape, sequences int, python, versions string) (err error) {
	x := c.scenario(s, sequences)
	r := &scenario.Runner{
		Open: func(int) (device.Device, error) {
			d, err := c.open(cuda.Options{})
			if err != nil {
				return nil, err
			}
			m, err := onStream(d, c.Sizes)
			if err != nil {
				return nil, err
			}
			return m, nil
		},
		Gofsdp: c.Gofsdp, Python: python, Dir: c.Tools, Within: 3 * time.Minute, // torch.compile starts with a cold cache
		Command: []string{"gofsdp", "gpu-check"}, Log: c.Log, Say: func(format string, args ...any) { fmt.Fprintf(c.Log, format+"\n", args...) },
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	result, err := r.Run(ctx, x)
	if err != nil {
		return err
	}
	t := c.table(s.title(sequences), Column{"round", Count}, Column{"variant", Text},
		Column{"tokens/s", Tokens}, Column{"model FLOP/s", FLOPS}, Column{"last loss", Text})
	t.Note = fmt.Sprintf("%s. Both use the same initial weights and tokens, in alternating runs. Each row is the median of %d steps.", versions, c.Timed)
	for round, done := range result.Rounds {
		for _, run := range done.Runs {
			switch f := run.Failure; {
			case f != nil && run.Side == pytorchVariant && f.Reason == scenario.OutOfMemory:
				return notRun("%s ran out of memory with %s of %d tokens", pytorchVariant, text.Count(sequences, "sequence"), s.Length)
			case f != nil:
				c.fail("round %d: %s: %s: %s", round+1, run.Side, f.Reason, lastLines(f.Text, 4))
				continue
			}
			one := run.Sample.Cases[0]
			tokens := float64(one.Tokens) / bench.SpreadOf(one.Seconds).Median
			t.add(float64(round+1), run.Side, tokens, tokens*result.FLOPsPerToken, number(one.Losses[len(one.Losses)-1]))
		}
	}
	if d := result.Disagreement; d != nil && d.Relative > result.Scenario.Agree {
		c.fail("step %d: the loss of %s is %v, of %s %v", d.Step, d.A, d.LossA, d.B, d.LossB)
	}
	for _, f := range result.Ratios {
		if f.Failure == "" {
			ratio := c.table("Speedup over PyTorch", Column{"pairs", Count}, Column{"median", Times}, Column{"min", Times}, Column{"max", Times})
			ratio.add(float64(f.Spread.Count), f.Spread.Median, f.Spread.Low, f.Spread.High)
			c.metric("speed over PyTorch's", f.Spread.Median)
		}
	}
	return nil
}

// scenario defines the benchmark that trains one model on one GPU with gofsdp and with compiled PyTorch.
func (c *check) scenario(s Shape, sequences int) *scenario.Scenario {
	return &scenario.Scenario{
		Name: "gpu-" + s.Name, Title: "training " + s.Model + " on one GPU in bf16",
		Rounds: c.Rounds,
		Work: scenario.Work{
			Kind: scenario.Steps, Model: s.Model, Precision: "bf16", Length: s.Length,
			Sequences: sequences, Ranks: 1, Threads: max(runtime.NumCPU()/2, 1),
			Warm: c.Warm, Timed: c.Timed, Cases: []scenario.StepCase{{Name: "one GPU", Strategy: string(fsdp.FullShard)}},
		},
		Sides: []scenario.Side{
			{Name: gofsdpVariant, Command: append([]string{"gofsdp"}, c.Side...)},
			{Name: pytorchVariant, Command: []string{"python", "bench/peers/fsdp2.py", "--compile"}},
		},
		Ratios: []scenario.Ratio{{Of: gofsdpVariant, Against: pytorchVariant, By: scenario.BySpeed}},
		Agree:  variantLossTolerance,
	}
}

// variantLossTolerance is the allowed relative difference between the two variants' bf16 losses, as in bench/scenarios.
const variantLossTolerance = 5e-3

// Side runs gofsdp's variant of the PyTorch comparison: it trains the task in file on a GPU and writes the
// measurements.
func Side(ctx context.Context, m *Machine, s Sizes, file string) (err error) {
	task, err := scenario.ReadTask(file)
	if err != nil {
		return err
	}
	w, o := task.Work, task.Optimizer
	if w.Kind != scenario.Steps || len(w.Cases) != 1 || w.Ranks != 1 {
		return fmt.Errorf("%s: a GPU task must have exactly one case of training steps on one rank", file)
	}
	d, err := m.open(cuda.Options{Graphs: true, Urgent: trainingOptions.Urgent})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	x := Shape{Model: w.Model, Length: w.Length}.settings(w.Sequences)
	x.Start, x.Tokens = task.Start, task.Tokens
	x.Optimizer = fsdp.Optimizer{Beta1: o.Beta1, Beta2: o.Beta2, Eps: o.Eps, WeightDecay: o.WeightDecay}
	x.LR = o.LR
	x.Clip = o.Clip
	x.Rounds = 1
	x.Warm = w.Warm
	x.Steps = w.Timed
	x.Reading = s.Reading
	times, err := steps(ctx, d, s, x)
	if err != nil {
		return err
	}
	text, err := json.Marshal(scenario.Sample{
		Format: scenario.TaskFormat, Versions: map[string]string{"go": runtime.Version()},
		Cases: []scenario.Case{{
			Name: w.Cases[0].Name, Seconds: times.Seconds, Limit: times.Limit(),
			Tokens: times.Tokens, FLOPs: times.FLOPs, Losses: times.Losses,
		}},
	})
	if err != nil {
		return err
	}
	return record.WriteFileAtomic(task.Out, append(text, '\n'), 0o644)
}
