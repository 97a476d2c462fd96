package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// State is the result of a part: ok, failed or not run.
type State string

// The states of a finished part.
const (
	OK     State = "ok"
	Failed State = "failed"
	NotRun State = "not run" // Outcome.Reason gives the cause; never counts as passed
)

// Part is one test of the GPU check. It can run independently of the others.
type Part struct {
	Name string
	// Claim states what the part has verified if it ends as OK.
	Claim string
	// Within is the part's timeout.
	Within time.Duration

	run func(ctx context.Context, c *check) error
}

// Outcome is the result of running one part.
type Outcome struct {
	Name    string  `json:"name"`
	Claim   string  `json:"claim"`
	State   State   `json:"state"`
	Reason  string  `json:"reason,omitempty"` // why it failed or was not run
	Seconds float64 `json:"seconds"`
	Tables  []Table `json:"tables,omitempty"`
	// Figures are the named metrics, such as FLOP/s and speedups, that performance goals are evaluated on.
	Figures map[string]float64 `json:"figures,omitempty"`
	// Kernels compares gofsdp's own kernels with the GPU's measured peaks.
	Kernels []KernelShare `json:"kernels,omitempty"`
}

// Table is a table of the report. A cell is a string, a float64 in its column's unit, or nil if there is no value.
type Table struct {
	Title   string   `json:"title"`
	Columns []Column `json:"columns"`
	Rows    [][]any  `json:"rows"`
	Note    string   `json:"note,omitempty"`
}

// Column is the heading and unit of a table column.
type Column struct {
	Name string `json:"name"`
	Unit Unit   `json:"unit,omitempty"`
}

// Unit is the unit of a column's numbers, and selects their format.
type Unit string

// Column units. Text is not numeric, Share is a fraction from 0 to 1, and Times is a ratio.
const (
	Text   Unit = ""
	Count  Unit = "count"
	Second Unit = "s"
	Byte   Unit = "bytes"
	FLOPS  Unit = "FLOP/s"
	Rate   Unit = "bytes/s"
	Tokens Unit = "tokens/s"
	Share  Unit = "share"
	Times  Unit = "x"
	Error  Unit = "relative"
)

// check is the state of a running part: its machine, problem sizes and results so far.
type check struct {
	*Machine
	Sizes
	outcome  *Outcome
	failures []string
}

// table adds a table to the part's outcome and returns it, so that the part can add rows.
func (c *check) table(title string, columns ...Column) *Table {
	c.outcome.Tables = append(c.outcome.Tables, Table{Title: title, Columns: columns, Rows: [][]any{}})
	return &c.outcome.Tables[len(c.outcome.Tables)-1]
}

// add appends a row. NaN and infinities become strings, since JSON cannot represent them.
func (t *Table) add(cells ...any) {
	for i, x := range cells {
		if f, ok := x.(float64); ok && (math.IsNaN(f) || math.IsInf(f, 0)) {
			cells[i] = fmt.Sprint(f)
		}
	}
	t.Rows = append(t.Rows, cells)
}

// metric records a named value that performance goals are evaluated on.
func (c *check) metric(name string, x float64) {
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return // a non-finite value must not satisfy a goal
	}
	if c.outcome.Figures == nil {
		c.outcome.Figures = map[string]float64{}
	}
	c.outcome.Figures[name] = x
}

// fail records a failure. The part keeps running, so that it reports any further failures too.
func (c *check) fail(format string, args ...any) {
	c.failures = append(c.failures, fmt.Sprintf(format, args...))
}

// notRunError reports that this machine lacks a prerequisite of a part, which then ends as NotRun.
type notRunError struct{ why string }

func (l notRunError) Error() string { return l.why }

func notRun(format string, args ...any) error { return notRunError{fmt.Sprintf(format, args...)} }

// maxReasons limits the number of failures listed in a part's Reason.
const maxReasons = 10

// Run runs the part in this process. A panic is recovered and reported as a failure.
func (p Part) Run(ctx context.Context, m *Machine, s Sizes) (o Outcome) {
	o = Outcome{Name: p.Name, Claim: p.Claim}
	began := time.Now()
	c := &check{Machine: m, Sizes: s, outcome: &o}
	err := func() (err error) {
		defer func() {
			if x := recover(); x != nil {
				err = fmt.Errorf("panic: %v", x)
			}
		}()
		return p.run(ctx, c)
	}()
	o.Seconds = time.Since(began).Seconds()
	var l notRunError
	if errors.As(err, &l) && len(c.failures) == 0 {
		o.State, o.Reason = NotRun, l.why
		return o
	}
	if err != nil {
		c.fail("%v", err)
	}
	o.State = OK
	if len(c.failures) > 0 {
		o.State = Failed
		if more := len(c.failures) - maxReasons; more > 0 {
			c.failures = append(c.failures[:maxReasons], fmt.Sprintf("and %d more", more))
		}
		o.Reason = strings.Join(c.failures, "\n")
	}
	return o
}

// Choose filters a list of checks by name and keeps its order. A name also selects the checks that it is a prefix of:
// training selects training-0.5b and training-1.5b.
func Choose(all []Part, names []string) (chosen []Part, err error) {
	wanted := func(p Part, name string) bool { return p.Name == name || strings.HasPrefix(p.Name, name+"-") }
	var known []string
	for _, p := range all {
		known = append(known, p.Name)
		if slices.ContainsFunc(names, func(name string) bool { return wanted(p, name) }) {
			chosen = append(chosen, p)
		}
	}
	var errs []error
	for _, name := range names {
		if !slices.ContainsFunc(all, func(p Part) bool { return wanted(p, name) }) {
			errs = append(errs, fmt.Errorf("there is no part %q; the parts are %s", name, strings.Join(known, ", ")))
		}
	}
	return chosen, errors.Join(errs...)
}

// loaderPart checks the libraries and GPUs that all other parts need.
var loaderPart = Part{"loader", "the driver, cuBLAS and NCCL are found, and at least one GPU can be used", 90 * time.Second, loader}

// Parts returns all parts of a check with the given problem sizes, in the order in which they run.
func Parts(s Sizes) []Part {
	const short, long, longest = 90 * time.Second, 4 * time.Minute, 6 * time.Minute
	parts := []Part{
		loaderPart,
		{"compiled", "the driver compiles every kernel for this GPU", long, compileKernels},
		{"kernels", "every GPU operation matches its Go reference within rounding tolerance, in f32 and bf16, at odd sizes", long, kernels},
		{"gemm", "GEMMs at the models' shapes are correct, in f32 (without TF32) and in bf16", short, gemm},
		{"rates", "the GPU's rates are measured for a hardware profile", short, rates},
		{"rates-links", "the links between the GPUs are measured for a hardware profile, with the host's time per collective", short, linkRates},
		{"shares", "every operation of a training step runs at the models' shapes and is timed against the roofline", short, shares},
		{"graphs", "a CUDA graph gives the same results as separate launches", short, graphs},
		{"nccl", "NCCL collectives on one GPU are correct", short, oneGPU},
		{"nccl-all", "NCCL collectives across all local GPUs are correct (ranks in one process)", long, allGPUs},
		{"engine", "training steps on the GPU match the CPU, in bf16, with and without CUDA graphs", long, engine},
		{"engine-all", "training steps with full_shard across all local GPUs match the CPU (ranks in one process)", long, engineAllGPUs},
		{"engine-2x2", "training steps on a 2x2 mesh match the CPU with every strategy, accumulation, recomputation, offload, shared prefixes, LoRA, NF4 and compression (ranks in one process)", long, strategies},
		{"engine-ring", "training, evaluation and greedy replies of a small Qwen3.5 with experts, LoRA and an image match the CPU on a pipeline of four GPUs (ranks in one process)", long, ring},
		{"padding", "training steps on short and changing numbers of rows match the CPU, and are timed against full sequences", long, padding},
		{"memory", "planned memory plus measured overhead is within 5 % of what the driver reports", short, memory},
		{"mesh", "the train command runs the largest model as four processes on a 2x2 mesh; step time and memory are measured", long, mesh},
		{"witness", "an independent driver binding (gorgonia.org/cu) gets the same device properties and results", short, witness},
		{"sustained", "sustained throughput of a large GEMM is measured as the speed baseline", s.Sustained + short, sustained},
	}
	for _, b := range s.blocks {
		claim := fmt.Sprintf("the operations of each kind of block of %s are timed on %d tokens", b.Model, b.Length)
		parts = append(parts, Part{"block-" + b.Name, claim, long, b.timeBlock})
	}
	for _, d := range s.decoding {
		claim := fmt.Sprintf("one block of %s is timed as it decodes %s of %d tokens", d.model, text.Count(d.slots, "sequence"), d.context)
		parts = append(parts, Part{fmt.Sprint("decode-", d.slots), claim, long, d.timeDecoding})
	}
	if s.encoder.model != "" {
		parts = append(parts, Part{"encoder", "a vision encoder is trained with kept and with recomputed activations, and timed", long, timeEncoder})
	}
	for _, m := range s.Models {
		parts = append(parts, Part{"training-" + m.Name, "training in bf16 runs at the shape of " + m.Model, long, training(m)})
	}
	for _, m := range slices.Backward(s.Models) { // largest first: its speed matters most, and time may run out
		parts = append(parts, Part{"pytorch-" + m.Name, "training in bf16 is compared with PyTorch (FSDP2, SDPA, torch.compile) in alternating runs on one GPU, and the losses match", longest, pytorch(m)})
	}
	return parts
}
