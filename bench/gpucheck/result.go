package gpucheck

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Format is the version of the gpu-check.json format.
const Format = 1

// Result is the report of a complete GPU check.
type Result struct {
	Format  int          `json:"format"`
	Time    time.Time    `json:"time"`
	Host    record.Host  `json:"host"`
	Build   record.Build `json:"build"`
	Machine cuda.Report  `json:"machine"`
	// Simulated marks a run on simulated GPUs: it verifies no real hardware, and its timings are meaningless.
	Simulated bool      `json:"simulated,omitempty"`
	Seconds   float64   `json:"seconds"`
	Parts     []Outcome `json:"parts"`
	Goals     []Goal    `json:"goals,omitempty"`
}

// Goal is a performance target and its measured value. Missing a goal does not fail any part.
type Goal struct {
	Goal    string `json:"goal"`
	Figure  string `json:"figure"`
	Verdict string `json:"verdict"` // reached, missed, or unknown if the parts that measure it were not run
}

// Err returns an error that names the failed parts, or nil. Parts that were not run are not failures.
func (r *Result) Err() error {
	var failed []string
	for _, p := range r.Parts {
		if p.State == Failed {
			failed = append(failed, p.Name)
		}
	}
	if len(failed) == 0 {
		return nil
	}
	return errors.New("failed: " + strings.Join(failed, ", "))
}

// Write writes gpu-check.json and gpu-check.md into a folder.
func (r *Result) Write(dir string) error {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.SetIndent("", " ")
	if err := e.Encode(r); err != nil {
		return err
	}
	var page bytes.Buffer
	r.Page(&page)
	return errors.Join(
		record.WriteFileAtomic(filepath.Join(dir, "gpu-check.json"), text.Bytes(), 0o644),
		record.WriteFileAtomic(filepath.Join(dir, "gpu-check.md"), page.Bytes(), 0o644),
	)
}

// evaluateGoals compares the measurements with the performance goals.
func (r *Result) evaluateGoals(models []Shape) {
	metric := func(part, name string) float64 {
		for _, p := range r.Parts {
			if p.Name == part && p.State == OK {
				return p.Figures[name]
			}
		}
		return 0
	}
	add := func(goal string, got, want float64, text string) {
		g := Goal{Goal: goal, Figure: text, Verdict: "missed"}
		switch {
		case got == 0:
			g.Figure, g.Verdict = "", "unknown"
		case got >= want:
			g.Verdict = "reached"
		}
		r.Goals = append(r.Goals, g)
	}
	for _, m := range models {
		ratio := metric("pytorch-"+m.Name, "speed over PyTorch's")
		add("at least as fast as PyTorch with torch.compile: "+m.Model, ratio, 1, cell(ratio, Times))
	}
	sustained, sheet := metric("sustained", "sustained FLOP/s"), metric("sustained", "data sheet FLOP/s")
	name := (&Machine{Report: r.Machine}).first().Name
	for _, m := range models {
		flops := metric("training-"+m.Name, "training FLOP/s")
		goal := "80 % of sustained cuBLAS throughput"
		peak := sustained
		want := 0.8
		if strings.Contains(name, "H100") || strings.Contains(name, "H200") {
			goal = "50 % of the data sheet's dense peak"
			peak = sheet
			want = 0.5
		}
		fraction := 0.0
		if peak > 0 {
			fraction = flops / peak
		}
		add(goal+": "+m.Model, fraction, want, cell(fraction, Share))
	}
}
