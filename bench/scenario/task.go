package scenario

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// TaskFormat is the version of the JSON format of Task and Sample.
const TaskFormat = 1

// Task is the JSON file that describes the workload to a benchmarked program. All programs
// of a scenario get the same task, except for Out.
type Task struct {
	Format int  `json:"format"`
	Work   Work `json:"work"`

	// Device is cpu, cuda or sim. Empty means auto, which uses GPUs if there are any.
	Device string `json:"device,omitempty"`

	// Start, Tokens and Optimizer are set only for training steps.
	//
	// Start is a Hugging Face directory with config.json and the initial fp32 weights.
	Start string `json:"start,omitempty"`
	// Tokens is a file of little-endian int32 rows of Work.Length+1 tokens. The inputs are all
	// but the last token of a row, and the targets all but the first. Each row is one
	// document, and no target is masked. Rows are consumed by step, micro-batch, rank and
	// sequence, whatever a case's number of ranks and micro-batches, and wrap around at the
	// end of the file.
	Tokens    string    `json:"tokens,omitempty"`
	Optimizer Optimizer `json:"optimizer,omitzero"`

	// Out is the file to which the program must atomically write its Sample.
	Out string `json:"out"`
}

// Optimizer configures AdamW, as PyTorch defines it, with gradient norm clipping. Norm
// weights and biases get no weight decay.
type Optimizer struct {
	LR          float64 `json:"lr"` // constant learning rate
	Beta1       float64 `json:"beta1"`
	Beta2       float64 `json:"beta2"`
	Eps         float64 `json:"eps"`
	WeightDecay float64 `json:"weight_decay"`
	Clip        float64 `json:"clip"`
}

// ReadTask reads and validates a task file when gofsdp is the benchmarked program. The
// error lists, one per line with file and key, every problem that is detectable without
// opening the model and token files.
func ReadTask(path string) (*Task, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	t := new(Task)
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(t); err != nil {
		return nil, fmt.Errorf("%s: %s", path, strings.TrimPrefix(err.Error(), "json: "))
	}
	var errs []error
	report := func(key, format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s: %s: %w", path, key, fmt.Errorf(format, args...)))
	}
	if t.Format != TaskFormat {
		report("format", "is %d; this gofsdp reads format %d", t.Format, TaskFormat)
	}
	if dir, err := os.Stat(filepath.Dir(t.Out)); t.Out == "" || err != nil || !dir.IsDir() {
		report("out", "is %q; name an output file in an existing directory", t.Out)
	}
	if devices := []string{"", "auto", "cpu", "cuda", "sim"}; !slices.Contains(devices, t.Device) {
		report("device", "is %q; write one of %s, or leave it out", t.Device, strings.Join(devices[1:], ", "))
	}
	if t.Work.Kind == Startup {
		report("work.kind", "is %s, which runs as a plain command and takes no task", Startup)
	} else {
		t.Work.check(report)
	}
	if t.Work.Kind == Steps {
		t.Optimizer.check(report)
	}
	return t, errors.Join(errs...)
}

// check validates the hyperparameters. The optimizer computes in fp32, so bounds are
// checked after rounding to fp32.
func (o *Optimizer) check(report func(key, format string, args ...any)) {
	for _, x := range []struct {
		key   string
		value float64
		valid bool
		want  string
	}{
		{"lr", o.LR, o.LR > 0, "more than 0"},
		{"beta1", o.Beta1, o.Beta1 >= 0 && float32(o.Beta1) < 1, "from 0 to below 1"},
		{"beta2", o.Beta2, o.Beta2 >= 0 && float32(o.Beta2) < 1, "from 0 to below 1"},
		{"eps", o.Eps, float32(o.Eps) > 0, "more than 0"},
		{"weight_decay", o.WeightDecay, o.WeightDecay >= 0, "at least 0"},
		{"clip", o.Clip, o.Clip >= 0, "at least 0 (0 disables clipping)"},
	} {
		if !x.valid {
			report("optimizer."+x.key, "is %g; write a number, %s", x.value, x.want)
		}
	}
}

// Sample holds the measurements from one run of a benchmarked program.
type Sample struct {
	Format   int               `json:"format"`
	Versions map[string]string `json:"versions"` // software versions by name: "gofsdp", "torch", "python"
	Cases    []Case            `json:"cases"`
}

// Case holds one benchmark case's measurements, with one entry per timed step or
// repetition. Times are those of the slowest rank.
type Case struct {
	Name    string    `json:"name"` // a StepCase name, an operation name, "first step", or a collective such as "all-gather 4 MB"
	Seconds []float64 `json:"seconds"`
	// Limit holds, for each entry of Seconds, the minimum possible time at the hardware limits
	// measured at that moment. It is empty if the program does not measure them.
	Limit []float64 `json:"limit_seconds,omitempty"`
	// Tokens and FLOPs are the tokens and model FLOPs per step, over all ranks (see Method in
	// bench/README.md). They are 0 if the case does not train.
	Tokens int64   `json:"tokens,omitempty"`
	FLOPs  float64 `json:"flops,omitempty"` // if 0, the runner derives FLOPs from the model
	// Losses holds the mean loss per target token of every step, including warmup steps.
	Losses []float64 `json:"losses,omitempty"`
	// Peak is each rank's peak RSS in bytes, from the end of the first step to the end of the
	// last: VmHWM after a reset through /proc/self/clear_refs. On a GPU it is device memory:
	// for PyTorch, what its allocator has reserved; for gofsdp, the growth that the driver
	// reports since before the weights were allocated, which includes what NCCL allocates
	// during steps.
	Peak []int64 `json:"peak_bytes,omitempty"`
}
