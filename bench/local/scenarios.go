package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/bench/scenario"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// Suite is a list of scenarios and how to run them.
type Suite struct {
	Files   []string      // at least one
	Rounds  int           // 0: as in each scenario
	Sides   []string      // empty: all
	Device  string        // a value of scaling.device
	Timeout time.Duration // of one run of one side
	Out     string        // empty: this machine's directory in bench/results
	Verbose bool          // copy the sides' output to Stderr
	Command []string      // the command line, recorded in the results

	Stdout, Stderr io.Writer
}

// entry is a scenario of a Suite.
type entry struct {
	*scenario.Scenario
	complete bool // no rounds or sides were dropped
}

// Run runs the scenarios in order. Each result is written after its last round, so an
// interruption leaves the previous result intact.
func (c *Suite) Run(ctx context.Context) (err error) {
	entries, err := c.load()
	if err != nil {
		return exit.User(err)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := repositoryOf(c.Files[0])
	if err != nil {
		return err
	}
	entries, machine, err := c.runnable(entries)
	if err != nil {
		return err
	}
	name, err := machine.name()
	if err != nil {
		return err
	}
	r := &scenario.Runner{
		Device: machine.Kind, Open: machine.OpenDevice,
		Gofsdp: self, Python: filepath.Join(dir, ".venv", "peers", "bin", "python"), Dir: dir,
		Within: c.Timeout, Command: c.Command, Say: c.logf,
	}
	var errs []error
	for _, e := range entries {
		errs = append(errs, r.Check(e.Scenario))
	}
	if err := errors.Join(errs...); err != nil {
		return exit.User(err)
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	for _, e := range entries {
		out := c.Out
		if out == "" && e.complete {
			out = filepath.Join(dir, "bench", "results", name)
		}
		errs = append(errs, c.runScenario(ctx, r, e.Scenario, out))
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return errors.Join(errs...)
}

func (c *Suite) logf(format string, args ...any) { fmt.Fprintf(c.Stderr, format+"\n", args...) }

// load reads the scenarios and applies Rounds and Sides.
func (c *Suite) load() (all []entry, err error) {
	var errs []error
	if c.Rounds < 0 || c.Timeout <= 0 {
		errs = append(errs, fmt.Errorf("--rounds: %d and --within: %v must not be negative; omit them to use the defaults", c.Rounds, c.Timeout))
	}
	unused := slices.Clone(c.Sides)
	for _, path := range c.Files {
		s, err := scenario.Load(path)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if i := slices.IndexFunc(all, func(o entry) bool { return o.Name == s.Name }); i >= 0 {
			errs = append(errs, fmt.Errorf("%s: duplicate scenario name %s", path, s.Name))
		}
		complete := c.Rounds == 0 || c.Rounds >= s.Rounds
		if c.Rounds > 0 {
			s.Rounds = c.Rounds
		}
		if len(c.Sides) > 0 {
			all := len(s.Sides)
			s.Only(c.Sides)
			complete = complete && len(s.Sides) == all
			for _, side := range s.Sides {
				unused = slices.DeleteFunc(unused, func(name string) bool { return name == side.Name })
			}
			if len(s.Sides) == 0 {
				errs = append(errs, fmt.Errorf("--side: %s has no side named %s", path, strings.Join(c.Sides, ", ")))
			}
		}
		all = append(all, entry{s, complete})
	}
	if len(errs) == 0 && len(unused) > 0 {
		errs = append(errs, fmt.Errorf("--side: no scenario has a side %s", strings.Join(unused, ", ")))
	}
	return all, errors.Join(errs...)
}

// runnable selects the device and skips scenarios that need more GPUs than the machine
// has. It fails if no scenario remains.
func (c *Suite) runnable(all []entry) (kept []entry, machine *Machine, err error) {
	maxRanks := 1
	for _, e := range all {
		maxRanks = max(maxRanks, e.Work.Ranks)
	}
	gpus, err := findGPUs(c.Device, maxRanks)
	if err != nil {
		return nil, nil, err
	}
	warnings := c.Stderr
	for _, e := range all {
		var choice backend.Choice
		choice, err = choose(gpus, c.Device, max(e.Work.Ranks, 1), warnings)
		warnings = io.Discard // print them once
		if err != nil {
			c.logf("skipping %s: %s", e.Name, exit.Plain(err.Error()))
			continue
		}
		kept, machine = append(kept, e), &Machine{Choice: choice, ISA: backend.Auto, Log: c.Stderr}
	}
	if len(kept) == 0 {
		return nil, nil, err
	}
	return kept, machine, nil
}

// runScenario runs s, prints its summary and, unless out is empty, saves its result.
func (c *Suite) runScenario(ctx context.Context, r *scenario.Runner, s *scenario.Scenario, out string) (err error) {
	r.Log = io.Discard
	if c.Verbose {
		r.Log = c.Stderr
	}
	logFile := filepath.Join(out, s.Name+".log")
	if out != "" {
		if err := os.MkdirAll(out, 0o777); err != nil {
			return exit.User(err)
		}
		log, createErr := os.Create(logFile)
		if createErr != nil {
			return exit.User(createErr)
		}
		defer func() { err = errors.Join(err, log.Close()) }()
		r.Log = io.MultiWriter(r.Log, log)
	}
	result, err := r.Run(ctx, s)
	if err != nil {
		return err
	}
	if out == "" {
		c.logf("%s: not all rounds or sides were run, so no result is written; name a directory with --out to save it", s.Name)
	} else {
		path := filepath.Join(out, s.Name+".json")
		if err := result.WriteFile(path); err != nil {
			return err
		}
		c.logf("%s: wrote %s and %s", s.Name, path, logFile)
	}
	return errors.Join(result.WriteSummary(c.Stdout), result.Err())
}

// repositoryOf returns the root of the module that contains file, or else the current
// directory.
func repositoryOf(file string) (string, error) {
	path, err := filepath.Abs(file)
	if err != nil {
		return "", err
	}
	for at := filepath.Dir(path); ; at = filepath.Dir(at) {
		if _, err := os.Stat(filepath.Join(at, "go.mod")); err == nil {
			return at, nil
		}
		if at == filepath.Dir(at) {
			return os.Getwd()
		}
	}
}
