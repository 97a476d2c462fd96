//go:build sim && cgo && linux

package gpucheck_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/bench/gpucheck"
	"github.com/gofsdp/gofsdp/bench/scenario"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/nvml"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/nccl"
)

// Environment variables that configure the test binary when it runs as a child process.
const (
	gpusVariable  = "GOFSDP_TEST_GPUS"  // the number of simulated GPUs
	modelVariable = "GOFSDP_TEST_MODEL" // the folder of the small model
	faultVariable = "GOFSDP_TEST_PLANT" // the fault to inject
)

// TestMain lets the test binary stand in for the programs that a check starts: gofsdp, Python and the PyTorch baseline.
func TestMain(m *testing.M) {
	code := 0
	switch args := os.Args[1:]; {
	case len(args) > 1 && args[0] == "gpu-check":
		code = fakeGofsdp(args[1:])
	case len(args) > 1 && args[0] == "-c":
		code = fakePython()
	case len(args) > 1 && strings.HasSuffix(args[0], "fsdp2.py"):
		code = fakeBaseline(args)
	default:
		code = m.Run()
	}
	os.Exit(code)
}

// fakeGofsdp stands in for gofsdp gpu-check. It runs one part, or gofsdp's variant of the PyTorch comparison.
func fakeGofsdp(args []string) int {
	m, end, err := simulate(2, os.Getenv("GOFSDP_TEST_TOOLS"))
	if err == nil {
		switch s := small(os.Getenv(modelVariable)); args[0] {
		case "part":
			for _, p := range gpucheck.Parts(s) {
				if p.Name == args[1] {
					o := p.Run(context.Background(), m, s)
					err = o.WriteFile(args[2])
				}
			}
		case "side":
			err = gpucheck.Side(context.Background(), m, s, args[2])
		}
		err = errors.Join(err, end())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// fakePython answers the probe for PyTorch with a version, or with an import error if that fault is injected.
func fakePython() int {
	if os.Getenv(faultVariable) == "no torch" {
		fmt.Fprintln(os.Stderr, "ModuleNotFoundError: No module named 'torch'")
		return 1
	}
	fmt.Println("PyTorch of a test")
	return 0
}

// fakeBaseline stands in for the PyTorch baseline script by running the same task with gofsdp.
func fakeBaseline(args []string) int {
	err := func() error {
		if os.Getenv(faultVariable) == "baseline crashes" {
			return errors.New("RuntimeError: the baseline crashed")
		}
		task, err := scenario.ReadTask(args[len(args)-1])
		if err != nil {
			return err
		}
		mine := *task
		mine.Out += ".ours"
		text, err := json.Marshal(mine)
		if err == nil {
			err = os.WriteFile(task.Out+".task", text, 0o600)
		}
		if err != nil {
			return err
		}
		if code := fakeGofsdp([]string{"side", "--task", task.Out + ".task"}); code != 0 {
			return errors.New("the fake baseline failed to train")
		}
		text, err = os.ReadFile(mine.Out)
		if err != nil {
			return err
		}
		if os.Getenv(faultVariable) == "wrong losses" {
			var s scenario.Sample
			if err := json.Unmarshal(text, &s); err != nil {
				return err
			}
			s.Cases[0].Losses[0] *= 1.01
			if text, err = json.Marshal(s); err != nil {
				return err
			}
		}
		return os.WriteFile(task.Out, text, 0o600)
	}()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// simulate returns a machine with simulated GPUs, and a function that stops the simulator and reports faults and leaks.
func simulate(gpus int, tools string) (*gpucheck.Machine, func() error, error) {
	c := sim.Config{Seed: 1}
	for range gpus {
		d := sim.L4()
		d.Taken, d.BLAS = 300<<20, 10<<20
		c.Devices = append(c.Devices, d)
	}
	s, err := sim.Start(c)
	if err != nil {
		return nil, nil, err
	}
	driver, err := cuda.OpenTable(s.Table(), s.BLAS())
	if err != nil {
		return nil, nil, err
	}
	library, err := nccl.OpenTable(s.NCCLTable())
	if err != nil {
		return nil, nil, err
	}
	found := func(version string) cuda.Library {
		return cuda.Library{Name: "simulated", Path: "in memory", Version: version}
	}
	r := cuda.Report{State: cuda.Ready, Driver: found(driver.Version()), BLASLt: found("0"), BLAS: found("0"), NCCL: found(library.Version())}
	for n := range gpus {
		p, err := driver.Properties(n)
		if err != nil {
			return nil, nil, err
		}
		r.Devices = append(r.Devices, p)
	}
	self, err := os.Executable()
	if err != nil {
		return nil, nil, err
	}
	var last device.Device // the most recently opened device, whose memory the fake NVML reports
	m := &gpucheck.Machine{
		Report: r,
		Open: func(o cuda.Options) (device.Device, error) {
			d, err := cuda.New(driver, o)
			last = d
			return d, err
		},
		State: func(uuid string) (nvml.Device, bool) {
			d := nvml.Device{
				SMClock: record.Known(nvml.Clock{Now: 2040, Max: 2040}), Power: record.Known(nvml.Power{Now: 71, Limit: 72}),
				Temperature: record.Known(60), Slowed: record.Known([]string{"power limit"}),
			}
			r, err := last.(interface{ Room() (cuda.Room, error) }).Room()
			d.Memory = record.ValueOf(nvml.Memory{Total: r.Total, Used: r.Total - r.Unused + 64<<20}, err)
			return d, uuid == "GPU-73696d20-4e56-4944-4941-204c34000000"
		},
		CPU:    func() (device.Device, error) { return cpu.New(cpu.Options{Threads: 1}) },
		NCCL:   func() (*nccl.Library, error) { return library, nil },
		Gofsdp: self, Side: []string{"gpu-check", "side"}, Pythons: []string{self}, Tools: tools, Log: io.Discard,
	}
	end := func() error {
		s.Wait()
		var errs []error
		for _, f := range s.Faults() {
			errs = append(errs, f)
		}
		for _, what := range append(s.Leaks(), s.Refused()...) {
			errs = append(errs, errors.New(what))
		}
		s.Close()
		return errors.Join(errs...)
	}
	return m, end, nil
}

// small returns problem sizes that run in a few seconds, for the model in the given directory.
func small(model string) gpucheck.Sizes {
	s := gpucheck.Short()
	s.Models[0].Model, s.Engine.Model = model, model
	gpucheck.SetBlockModel(&s, model)
	return s
}

// corruptByOneULP moves the first f32 result of an operation just beyond its bound, until t ends.
// To save time, other operations are not compared, and only copies and integer GEMMs are launched.
func corruptByOneULP(t *testing.T, m *gpucheck.Machine, operation string) {
	onOpen(m, func(d *tamperer) error {
		d.skip = func(op device.Op) bool {
			return !slices.Contains([]string{operation, "Copy", "MatMulInt8"}, device.Name(op))
		}
		return nil
	})
	t.Cleanup(func() { *gpucheck.CompareResults = opcheck.Compare })
	*gpucheck.CompareResults = func(got, want device.Op, bounds opcheck.Bounds) error {
		if device.Name(got) != operation {
			return nil
		}
		for i, o := range device.Operands(got) {
			if bound := bounds[o.Name]; bound != nil && o.T.Type == device.F32 {
				w := float64(device.Operands(want)[i].T.F32()[0])
				edge := w + bound[0] + 0x1p-21*math.Abs(w)
				x := float32(edge)
				for float64(x) <= edge {
					x = math.Nextafter32(x, float32(math.Inf(1)))
				}
				o.T.F32()[0] = x
				break
			}
		}
		return opcheck.Compare(got, want, bounds)
	}
}
