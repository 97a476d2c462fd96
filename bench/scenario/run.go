package scenario

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/model"
)

// Runner runs scenarios. All fields must be set.
type Runner struct {
	Device  string     // device for all benchmarked programs: cpu, cuda or sim, as in Task
	Open    bench.Open // opens the CPU or one GPU, to measure peak FLOP/s and bandwidth
	Gofsdp  string     // executable that replaces "gofsdp" in commands
	Python  string     // executable that replaces "python" in commands
	Dir     string     // working directory of the commands
	Within  time.Duration
	Command []string  // command line to record in results
	Log     io.Writer // receives the programs' stdout and stderr
	Say     func(format string, args ...any)

	inputs *inputs
}

// The number and duration of the measurements of peak FLOP/s and bandwidth around each run.
const (
	readings = 3
	reading  = 50 * time.Millisecond
)

// Close removes the temporary weights and tokens that were prepared for the programs.
func (r *Runner) Close() error {
	if r.inputs == nil {
		return nil
	}
	return r.inputs.Close()
}

// Check rejects a scenario whose interpreter or scripts are missing, before anything runs.
func (r *Runner) Check(s *Scenario) error {
	var errs []error
	if s.Work.Kind == Startup && r.Device == simulated {
		errs = append(errs, fmt.Errorf("%s: startup scenarios do not support simulated GPUs", s.Name))
	}
	for _, side := range s.Sides {
		command := r.commandOf(side, "")
		if info, err := os.Stat(command[0]); side.Command[0] == "python" && (err != nil || info.IsDir()) {
			errs = append(errs, fmt.Errorf("%s: side %s needs %s, which is missing; install it with: make bench-peers", s.Name, side.Name, command[0]))
		}
		for _, arg := range command[1:] {
			if !strings.HasSuffix(arg, ".py") {
				continue
			}
			if _, err := os.Stat(filepath.Join(r.Dir, arg)); err != nil && !filepath.IsAbs(arg) {
				errs = append(errs, fmt.Errorf("%s: side %s runs %s, which is not in %s; run this from the repository root", s.Name, side.Name, arg, r.Dir))
			}
		}
	}
	return errors.Join(errs...)
}

// commandOf returns a program's command line with "gofsdp", "python" and "{scratch}"
// substituted. scratch is an empty directory for the program's output files.
func (r *Runner) commandOf(side Side, scratch string) []string {
	command := slices.Clone(side.Command)
	switch command[0] {
	case "gofsdp":
		command[0] = r.Gofsdp
	case "python":
		command[0] = r.Python
	}
	for i := range command {
		command[i] = strings.ReplaceAll(command[i], "{scratch}", scratch)
	}
	return command
}

// Run runs every program of the scenario once per round and returns the result. A program's
// failure is recorded in the result rather than returned; see Result.Err. Run blocks for minutes
// or hours, and leaves no process behind, even after an error or cancellation.
func (r *Runner) Run(ctx context.Context, s *Scenario) (*Result, error) {
	res := &Result{
		Format: Format, Time: time.Now().UTC().Truncate(time.Second), Host: record.ThisHost(), Build: record.ThisBuild(),
		Command: r.Command, Scenario: *s,
	}
	if err := r.describe(res); err != nil {
		return nil, err
	}
	if r.inputs == nil {
		var err error
		if r.inputs, err = newInputs(); err != nil {
			return nil, err
		}
	}
	r.Say("%s: %s", s.Name, s.Title)
	task, err := r.inputs.task(s.Work)
	if err != nil {
		return nil, fmt.Errorf("%s: preparing the shared weights and tokens: %w", s.Name, err)
	}
	task.Device = r.Device
	permanent := map[string]*Failure{} // programs that ran out of memory or timed out and are not rerun
	before, err := r.limits(ctx, res)
	if err != nil {
		return nil, err
	}
	for round := range s.Rounds {
		var done Round
		for i := range s.Sides {
			side := s.Sides[(round+i)%len(s.Sides)]
			run := Run{Side: side.Name, Limits: before, Failure: permanent[side.Name]}
			if run.Failure == nil {
				if err := r.runOnce(ctx, s, side, task, &run); err != nil {
					return nil, fmt.Errorf("%s: %s: %w", s.Name, side.Name, err)
				}
				after, err := r.limits(ctx, res)
				if err != nil {
					return nil, err
				}
				run.Limits, before = mean(before, after), after
			}
			if f := run.Failure; f != nil && f.Reason != Failed {
				permanent[side.Name] = f
			}
			done.Runs = append(done.Runs, run)
			r.Say("%s: round %d of %d: %s: %s", s.Name, round+1, s.Rounds, side.Name, run.summary())
		}
		res.Rounds = append(res.Rounds, done)
	}
	res.computeMetrics()
	return res, nil
}

// describe records the model's size and the device in res.
func (r *Runner) describe(res *Result) error {
	w := res.Scenario.Work
	if w.Model != "" {
		src, err := model.Resolve(w.Model)
		if err != nil {
			return err
		}
		res.Parameters = src.Config.NumParams()
		if w.Length > 0 {
			res.FLOPsPerToken = src.Config.FLOPsPerToken(w.Length)
		}
	}
	dev, err := r.Open(coresOf(w.Ranks, w.Threads))
	if err != nil {
		return err
	}
	res.Device = bench.DeviceOf(dev.Info())
	return dev.Close()
}

// The values of Task.Device that the runner treats specially.
const (
	cpu       = "cpu"
	simulated = "sim"
)

// noGPUs hides all GPUs from CUDA, so that no program uses one in a CPU comparison.
const noGPUs = "CUDA_VISIBLE_DEVICES="

// coresOf returns how many cores the ranks may use: ranks × threads, capped at the CPU count.
func coresOf(ranks, threads int) int {
	return min(max(ranks, 1)*max(threads, 1), runtime.NumCPU())
}

// limits measures the machine's current peak FLOP/s and bandwidth. It keeps the best of several
// measurements, because other load can only lower them, and blocks for a second or two.
func (r *Runner) limits(ctx context.Context, res *Result) (l Limits, err error) {
	if err := ctx.Err(); err != nil {
		return l, err
	}
	dev, err := r.Open(coresOf(res.Scenario.Work.Ranks, res.Scenario.Work.Threads))
	if err != nil {
		return l, err
	}
	m, err := bench.LimitsOf(dev)
	for range readings {
		if err == nil {
			l.F32, l.BF16 = max(l.F32, m.PeakFLOPS(device.F32, reading)), max(l.BF16, m.PeakFLOPS(device.BF16, reading))
			l.Copy = max(l.Copy, m.CopyBandwidth(reading))
		}
	}
	ranks := float64(max(res.Scenario.Work.Ranks, 1))
	if dev.Info().Kind == gpu {
		// The GPUs are assumed to be identical.
		l.F32 = ranks * l.F32
		l.BF16 = ranks * l.BF16
		l.Copy = ranks * l.Copy
	}
	return l, errors.Join(err, dev.Close())
}

func mean(a, b Limits) Limits {
	return Limits{(a.F32 + b.F32) / 2, (a.BF16 + b.BF16) / 2, (a.Copy + b.Copy) / 2}
}

// runOnce runs one benchmarked program and stores its sample or failure in run.
func (r *Runner) runOnce(ctx context.Context, s *Scenario, side Side, task Task, run *Run) (err error) {
	scratch, err := os.MkdirTemp(r.inputs.dir, "run-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	p := &process{command: r.commandOf(side, scratch), dir: r.Dir, timeout: r.Within, log: r.Log}
	if r.Device == cpu {
		p.environment = []string{noGPUs}
	}
	task.Out = filepath.Join(scratch, "sample.json")
	if side.Marker != "" {
		p.marker = regexp.MustCompile(side.Marker) // Load has validated the expression
	} else {
		text, err := json.MarshalIndent(task, "", "  ")
		if err != nil {
			return err
		}
		file := filepath.Join(scratch, "task.json")
		if err := os.WriteFile(file, text, 0o600); err != nil {
			return err
		}
		p.command = append(p.command, "--task", file)
	}
	if _, err := fmt.Fprintf(r.Log, "=== %s: %s: %s\n", s.Name, side.Name, strings.Join(p.command, " ")); err != nil {
		return err
	}
	e, err := p.run(ctx)
	if err != nil {
		return err
	}
	run.Seconds, run.Failure = e.seconds, e.failure
	switch {
	case run.Failure != nil:
		run.Failure.Text = r.redactPaths(run.Failure.Text, scratch)
		return nil
	case p.marker == nil:
		run.Sample, err = readSample(task.Out, s)
	case e.marked == 0:
		err = fmt.Errorf("it wrote no line that %q matches", side.Marker)
	default:
		run.Sample = &Sample{Format: TaskFormat, Cases: []Case{{Name: firstStep, Seconds: []float64{e.marked}}}}
	}
	if err != nil {
		run.Failure = &Failure{Reason: Failed, Text: r.redactPaths(err.Error(), scratch)}
	}
	return nil
}

// redactPaths replaces this machine's directories in text with placeholders, so that
// results do not reveal local paths. Paths under r.Dir become relative.
func (r *Runner) redactPaths(text, scratch string) string {
	home, _ := os.UserHomeDir() // without a home directory there is nothing to redact
	tools, _ := filepath.Abs(r.Dir)
	for _, x := range []struct{ dir, name string }{{scratch, "TASK"}, {r.inputs.dir, "STARTS"}, {tools, "."}, {home, "~"}} {
		if dir := filepath.Clean(x.dir); dir != "." && dir != "/" {
			text = regexp.MustCompile(regexp.QuoteMeta(dir)+`(/|\b)`).ReplaceAllString(text, x.name+"$1")
		}
	}
	return text
}

// firstStep is the name of the only case in a startup scenario.
const firstStep = "first step"
