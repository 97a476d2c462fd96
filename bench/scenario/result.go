package scenario

import (
	"time"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Format is the version of the JSON format of Result.
const Format = 1

// Result is the outcome of a scenario on one machine: the raw runs and the metrics
// computed from them.
type Result struct {
	Format   int          `json:"format"`
	Time     time.Time    `json:"time"`
	Host     record.Host  `json:"host"`
	Build    record.Build `json:"build"`
	Device   bench.Device `json:"device"`
	Command  []string     `json:"command"` // command line that produced this result
	Scenario Scenario     `json:"scenario"`
	// FLOPsPerToken and Parameters describe the model; they are 0 if the scenario has none.
	FLOPsPerToken float64 `json:"flops_per_token,omitempty"`
	Parameters    int64   `json:"parameters,omitempty"`

	Rounds []Round `json:"rounds"`

	Ratios []RatioFigure `json:"ratios,omitempty"`
	Shares []ShareFigure `json:"shares,omitempty"`
	// Disagreement is the largest relative loss difference between programs, and where it
	// occurred. It is nil if losses are not compared.
	Disagreement *Disagreement `json:"disagreement,omitempty"`
}

// Round holds one run of every benchmarked program, in execution order.
type Round struct {
	Runs []Run `json:"runs"`
}

// Run is one execution of a benchmarked program. It has either a Sample or a Failure.
type Run struct {
	Side    string   `json:"side"`
	Seconds float64  `json:"seconds"` // wall time of the whole command
	Limits  Limits   `json:"limits"`  // mean of the measurements before and after the run
	Sample  *Sample  `json:"sample,omitempty"`
	Failure *Failure `json:"failure,omitempty"`
}

// Limits holds the machine's peak FLOP/s and copy bandwidth in bytes/s. On a CPU they are
// measured on Ranks × Threads cores, or all cores if there are fewer. On GPUs, one is
// measured and multiplied by Ranks.
type Limits struct {
	F32  float64 `json:"f32_flops"`
	BF16 float64 `json:"bf16_flops"`
	Copy float64 `json:"copy_bytes"`
}

// Parts returns the fraction of a run's peak FLOP/s and bandwidth that is available to the
// given number of ranks, by their share of the cores or GPUs.
func (r *Result) Parts(ranks int) float64 {
	w := &r.Scenario.Work
	parts := func(ranks int) float64 {
		if r.Device.Kind == gpu {
			return float64(max(ranks, 1))
		}
		return float64(min(max(ranks, 1)*max(w.Threads, 1), max(r.Device.Threads, 1)))
	}
	return parts(ranks) / parts(w.Ranks)
}

// gpu is the device.Info.Kind of a GPU.
const gpu = "cuda"

// Values of Failure.Reason.
const (
	OutOfMemory = "out of memory" // killed by the OOM killer, or printed an out-of-memory error
	TimedOut    = "timed out"
	Failed      = "failed"
)

// Failure says why a run produced no measurements. A program that ran out of memory or
// timed out is not run again; later rounds record the same failure.
type Failure struct {
	Reason string `json:"reason"`
	Text   string `json:"text"` // the last lines that the command wrote to standard error
}

// Verdict says whether a metric met its required threshold and its target.
type Verdict string

// Firm means that a metric met its required threshold, and Aimed that it also met the stricter target.
const (
	NoTarget Verdict = ""
	Missed   Verdict = "missed"
	Firm     Verdict = "firm"
	Aimed    Verdict = "aim"
)

// RatioFigure is a Ratio evaluated for one case. Pairs has one ratio per round, from the
// medians of the two runs, or one per timed step if both cases belong to the same program.
// Memory ratios use each run's largest rank.
type RatioFigure struct {
	Ratio
	Pairs   []float64    `json:"pairs"`
	Spread  bench.Spread `json:"spread"`
	Verdict Verdict      `json:"verdict,omitempty"` // based on the median ratio
	Failure string       `json:"failure,omitempty"` // why Pairs is empty, such as "FSDP2 eager: out of memory"
}

// ShareFigure is a Share evaluated for one case: the fraction of the hardware limit reached in each timed step.
type ShareFigure struct {
	Share
	Values  []float64    `json:"values"`
	Spread  bench.Spread `json:"spread"`
	Verdict Verdict      `json:"verdict,omitempty"`
	Failure string       `json:"failure,omitempty"`
}

// Disagreement is the largest relative difference between the losses of two benchmarked programs.
type Disagreement struct {
	Relative float64 `json:"relative"`
	Step     int     `json:"step"` // 1-based training step
	A        string  `json:"a"`
	B        string  `json:"b"`
	Case     string  `json:"case"`
	LossA    float64 `json:"a_loss"`
	LossB    float64 `json:"b_loss"`
}
