package jobtime

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// The phases outside a run's record. The others have the names in package progress.
const (
	ColdStart = "cold_start"
	Inputs    = "inputs" // their upload
	Data      = "data"   // its download
	Upload    = "upload"
	Fetch     = "fetch"
)

// Phase is one part of a job.
type Phase struct {
	Name      string  `json:"name"`
	Seconds   float64 `json:"seconds"`
	HoldsGPUs bool    `json:"holds_gpus"`
	Detail    string  `json:"detail"`
}

// Estimate is the predicted time of a job.
type Estimate struct {
	Phases     []Phase `json:"phases"` // those that the job has
	Seconds    float64 `json:"total_seconds"`
	GPUs       int     `json:"gpus"`
	GPUSeconds float64 `json:"gpu_held_seconds"` // wall-clock time, not multiplied by GPUs
	// Complete is false if the number of steps is unknown. All times are then for autoplan.AssumedSteps.
	Complete bool    `json:"steps_known"`
	Sampled  bool    `json:"data_sampled,omitempty"` // the data's sizes are estimates
	Storage  Storage `json:"storage"`
	HeadDisk int64   `json:"head_disk_bytes"` // the peak size of the results there
	Rates    []Rate  `json:"assumed_rates"`   // those that the phases use

	// MaxResampling is what GRPO's later sampling rounds add to Seconds and GPUSeconds if every group needs all of them.
	MaxResampling float64 `json:"max_resampling_seconds,omitempty"`

	OneNode *OneNode  `json:"one_node,omitempty"` // if that is nearly as fast
	Shorter []Shorter `json:"shorter,omitempty"`  // see Job.ShorterGRPO

	Step      float64 `json:"-"` // seconds
	Hardware  string  `json:"-"`
	measured  bool    // see autoplan.Volume
	meanReply int     // the assumed tokens of a GRPO completion
	work      string  // of an inference job, with its time

	bypassesHead bool // the model goes straight to S3
}

// Phase returns the seconds of the named phase, or 0 if the job does not have it.
func (e Estimate) Phase(name string) float64 {
	for _, p := range e.Phases {
		if p.Name == name {
			return p.Seconds
		}
	}
	return 0
}

// Summary states the total in one line.
func (e Estimate) Summary() string {
	s := fmt.Sprintf("Predicted job: %s (hardware profile %s)", Format(e.Seconds), e.Hardware)
	if e.GPUs > 0 {
		s += fmt.Sprintf(", holding %s for %.0f min", text.Count(e.GPUs, "GPU"), max(e.GPUSeconds/60, 1))
	}
	if e.meanReply > 0 {
		s += ", assuming completions of " + text.Count(e.meanReply, "token") + " on average"
	}
	if e.MaxResampling > 0 {
		s += ", or up to " + Format(e.Seconds+e.MaxResampling) + " if tied groups need all sampling rounds"
	}
	if e.work != "" {
		s += ", including " + e.work
	}
	if e.Sampled {
		s += "; the data's size is estimated from a sample"
	}
	if !e.Complete {
		s += fmt.Sprintf(", if it has %d steps; the data was not read", autoplan.AssumedSteps)
	}
	return s
}

// Write prints the total, the phases and the use of the head's disk. w keeps the first write error.
func (e Estimate) Write(w io.Writer) {
	fmt.Fprintln(w, e.Summary())
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, p := range e.Phases {
		fmt.Fprintf(table, "  %s\t%6.1f min\t%s\n", strings.ReplaceAll(p.Name, "_", " "), p.Seconds/60, p.Detail)
	}
	table.Flush()
	if e.Complete && !e.measured {
		fmt.Fprintln(w, "The sizes of the evaluations and samples are assumed, because their data was not read.")
	}
	switch e.Storage {
	case Head:
		fmt.Fprintf(w, "Head's disk: up to %s of results\n", text.Bytes(e.HeadDisk))
	case S3:
		if e.bypassesHead {
			fmt.Fprintln(w, "Head's disk: not needed for the model, which goes straight to S3")
			break
		}
		fmt.Fprintf(w, "Head's disk: %s, until the export is on S3\n", text.Bytes(e.HeadDisk))
	case Claim:
		fmt.Fprintln(w, "Head's disk: not used, because the results are on the volume claim")
	}
}

// WriteRates prints the assumed rates. w keeps the first write error.
func (e Estimate) WriteRates(w io.Writer) {
	const perLine = 3
	fmt.Fprint(w, "Assumed for the job:")
	for i, r := range e.Rates {
		separator := ", "
		if i == 0 {
			separator = " "
		} else if i%perLine == 0 {
			separator = ",\n  "
		}
		fmt.Fprintf(w, "%s%s %g %s", separator, r.Name, r.Value, r.Unit)
	}
	fmt.Fprintln(w)
}

// Format rounds a duration to the precision that a prediction has.
func Format(seconds float64) string {
	switch {
	case seconds < 1:
		return "under 1 s"
	case seconds < 100:
		return fmt.Sprintf("%.0f s", seconds)
	case seconds < 100*60:
		return fmt.Sprintf("%.0f min", seconds/60)
	case seconds < 48*3600:
		return fmt.Sprintf("%.1f h", seconds/3600)
	}
	return fmt.Sprintf("%.1f days", seconds/(24*3600))
}
