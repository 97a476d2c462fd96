package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// results is the content of results.json.
type results struct {
	Format        int    `json:"format"`
	Workload      string `json:"workload"`
	TokensPerStep int    `json:"tokens_per_step"`
	Simulated     bool   `json:"simulated"`
	Parts         []part `json:"parts"`
}

// Programs that a part runs.
const (
	ratesProgram   = "rates"
	shiftsProgram  = "shifts" // with two NCCL channels per remote peer
	gofsdpProgram  = "gofsdp"
	pytorchProgram = "pytorch"
)

// isProbe reports whether a program measures rates. It then runs only in the first round.
func isProbe(program string) bool { return program == ratesProgram || program == shiftsProgram }

// part is one program on one network.
type part struct {
	Program string   `json:"program"`
	Network string   `json:"network"` // as requested: efa, tcp or any
	Rounds  []sample `json:"rounds"`
	Skipped string   `json:"skipped,omitempty"` // the missing prerequisite
	Error   string   `json:"error,omitempty"`
}

// sample is one run of a part.
type sample struct {
	Transport   string            `json:"transport"` // as observed
	Setup       string            `json:"setup,omitempty"`
	StepSeconds []float64         `json:"step_seconds,omitempty"`
	Profile     *hardware.Profile `json:"profile,omitempty"`
	// ShiftBandwidth is the shifts part's value of the profile's inter_node_shift_bandwidth.
	ShiftBandwidth float64 `json:"shift_bandwidth,omitempty"`
}

func (p *part) name() string {
	if p.Network == anyNetwork {
		return p.Program
	}
	return p.Program + " over " + p.Network
}

// problem returns why the part has no further rounds, or "".
func (p *part) problem() string {
	switch {
	case p.Error != "":
		return p.name() + ": failed: " + p.Error
	case p.Skipped != "":
		return p.name() + ": not run: " + p.Skipped
	}
	return ""
}

func (r *results) profile() *hardware.Profile {
	for _, p := range r.Parts {
		if p.Program == ratesProgram && len(p.Rounds) > 0 {
			return p.Rounds[0].Profile
		}
	}
	return nil
}

// err ignores skipped parts, unless nothing ran.
func (r *results) err() error {
	if i := slices.IndexFunc(r.Parts, func(p part) bool { return p.Error != "" }); i >= 0 {
		return fmt.Errorf("the benchmark is incomplete: %s failed", r.Parts[i].name())
	}
	if !slices.ContainsFunc(r.Parts, func(p part) bool { return len(p.Rounds) > 0 }) {
		return errors.New("no part of the benchmark could run")
	}
	return nil
}

func (r *results) print(out io.Writer) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	defer w.Flush()
	if p := r.profile(); p != nil {
		fmt.Fprintf(w, "\nhardware: %s\n", p.Name)
		for _, rate := range p.ShownRates() {
			source := "assumed"
			if r.Simulated {
				source = "simulated"
			} else if rate.Measured {
				source = "measured"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\n", rate.Key, rate, source)
		}
		r.printChannels(w, p.InterNodeShift.Value)
	}
	fmt.Fprintf(w, "\nworkload: %s\n", r.Workload)
	header := "program\ttransport seen\trounds\ts/step\trange\ttokens/s\tsetup\n"
	for _, p := range r.Parts {
		for _, row := range p.rows() {
			s, n := row.seconds, len(row.seconds)
			median := (s[(n-1)/2] + s[n/2]) / 2
			fmt.Fprintf(w, "%s%s\t%s\t%d\t%.3f\t%.3f-%.3f\t%.0f\t%s\n", header, p.Program,
				row.Transport, n, median, s[0], s[n-1], float64(r.TokensPerStep)/median, row.Setup)
			header = ""
		}
	}
	for _, p := range r.Parts {
		if problem := p.problem(); problem != "" {
			fmt.Fprintln(w, problem)
		} else if len(p.Rounds) == 0 {
			fmt.Fprintf(w, "%s: not run: the benchmark ended early\n", p.name())
		}
	}
	if r.Simulated {
		fmt.Fprintln(w, "The GPUs were simulated: these figures say nothing about real hardware.")
	}
}

// printChannels names the faster setting for shifts across nodes. byDefault is their bandwidth with NCCL's own.
func (r *results) printChannels(w io.Writer, byDefault float64) {
	const minGain = 1.05 // less may be noise
	i := slices.IndexFunc(r.Parts, func(p part) bool { return p.Program == shiftsProgram && len(p.Rounds) > 0 })
	if i < 0 {
		return
	}
	const setting = netChannelsVariable + "=2"
	withTwo, winner := r.Parts[i].Rounds[0].ShiftBandwidth, "keep the default"
	if withTwo >= minGain*byDefault {
		winner = "that setting wins; pass --env " + setting + " to pipeline jobs, and to this benchmark for their profile"
	}
	fmt.Fprintf(w, "shifts across nodes: %.3g GB/s by default, %.3g GB/s with %s; %s\n", byDefault/1e9, withTwo/1e9, setting, winner)
}

// row is the training rounds of a part that saw the same transport.
type row struct {
	sample
	seconds []float64 // each round's mean step time, sorted
}

func (p *part) rows() (rows []row) {
	for _, s := range p.Rounds {
		if len(s.StepSeconds) == 0 {
			continue
		}
		i := slices.IndexFunc(rows, func(r row) bool { return r.Transport == s.Transport })
		if i < 0 {
			i, rows = len(rows), append(rows, row{sample: s})
		}
		var mean float64
		for _, seconds := range s.StepSeconds {
			mean += seconds / float64(len(s.StepSeconds))
		}
		rows[i].seconds = append(rows[i].seconds, mean)
		slices.Sort(rows[i].seconds)
	}
	return rows
}

func (r *results) save(dir string, out io.Writer) error {
	file := filepath.Join(dir, "results.json")
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := atomicfile.Write(file, append(data, '\n'), 0o666); err != nil {
		return err
	}
	fmt.Fprintf(out, "\nresults: %s\n", file)
	if r.profile() == nil {
		return nil
	}
	if file, err = saveProfile(r.profile(), dir); err != nil {
		return err
	}
	fmt.Fprintf(out, "profile: %s (for gofsdp plan --hardware)\n", file)
	return nil
}

func saveProfile(p *hardware.Profile, dir string) (file string, err error) {
	data, err := p.Marshal()
	if err != nil {
		return "", fmt.Errorf("the measured profile is invalid: %w", err)
	}
	file = filepath.Join(dir, "hardware.json")
	if err := atomicfile.Write(file, data, 0o666); err != nil {
		return "", err
	}
	return file, nil
}
