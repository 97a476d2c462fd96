//go:build sim && cgo && linux

package backend

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/nccl"
)

// simVariable holds a simulation as JSON.
const simVariable = "GOFSDP_SIM"

// simulation overrides the default simulated machine: one L4 per rank and no EFA.
type simulation struct {
	Devices *int        `json:"devices"` // GPUs; nil: one a rank
	Memory  uint64      `json:"memory"`  // bytes of each; 0: an L4's
	NCCL    map[int]int `json:"nccl"`    // what ncclGetVersion says to ranks, by their place on the node
	EFA     bool        `json:"efa"`     // the nodes have a simulated EFA adapter

	AdaRounding  bool `json:"ada_rounding"` // see sim.Config
	NoArithmetic bool `json:"no_arithmetic"`

	Defects map[int]sim.Defect `json:"defects"` // by GPU
}

// machine also serves a later attempt in the same process.
var machine *sim.Machine

// simulated starts this process's simulated machine, which lasts until it exits.
func simulated(slot Slot) (*GPUs, error) {
	var s simulation
	if text := os.Getenv(simVariable); text != "" {
		d := json.NewDecoder(bytes.NewReader([]byte(text)))
		d.DisallowUnknownFields()
		if err := d.Decode(&s); err != nil {
			return nil, fmt.Errorf("%s: %w", simVariable, err)
		}
	}
	ranks := slot.Ranks
	if visible := os.Getenv("CUDA_VISIBLE_DEVICES"); visible != "" && os.Getenv(reservedVariable) != "" {
		ranks = strings.Count(visible, ",") + 1 // the GPUs that the scheduler assigned
	}
	if s.Devices != nil {
		ranks = *s.Devices
	}
	c := sim.Config{
		AdaRounding:  s.AdaRounding,
		NoArithmetic: s.NoArithmetic,
		NCCL:         sim.NCCL{Version: s.NCCL[slot.Ordinal], Host: slot.Host, HostID: fmt.Sprint("node ", slot.Node), EFA: s.EFA},
	}
	for i := range ranks {
		d := sim.L4()
		d.Defect = s.Defects[i]
		if s.Memory > 0 {
			d.Memory = s.Memory
		}
		c.Devices = append(c.Devices, d)
	}
	if machine == nil {
		var err error
		if machine, err = sim.Start(c); err != nil {
			return nil, err
		}
	}
	m := machine
	g := &GPUs{Kind: Sim, NCCL: sync.OnceValues(func() (*nccl.Library, error) { return nccl.OpenTable(m.NCCLTable()) })}
	driver, err := cuda.OpenTable(m.Table(), m.BLAS())
	if err != nil {
		g.Report = cuda.Report{State: cuda.NoDevice, Problem: err.Error()}
		return g, nil
	}
	g.Report = cuda.Report{State: cuda.Ready, Driver: cuda.Library{Name: "the simulator", Path: "in memory", Version: driver.Version()}}
	for i := range c.Devices {
		p, err := driver.Properties(i)
		if err != nil {
			return nil, err
		}
		g.Report.Devices = append(g.Report.Devices, p)
	}
	g.Report.NCCL = cuda.Library{Name: "the simulator"}
	if l, err := g.NCCL(); err == nil {
		g.Report.NCCL = l.Found()
	} else {
		g.Report.NCCL.Problem = err.Error()
	}
	var open atomic.Int32
	g.Open = func(o cuda.Options) (device.Device, error) {
		dev, err := cuda.New(driver, o)
		if err != nil {
			return nil, err
		}
		open.Add(1)
		return simulatedDevice{dev.(nccl.Device), m, &open}, nil
	}
	return g, nil
}

// simulatedDevice reports on Close the faults that a real GPU would not detect.
type simulatedDevice struct {
	nccl.Device
	m    *sim.Machine
	open *atomic.Int32 // devices of the machine
}

// Room passes on what the GPU tells of its memory.
func (d simulatedDevice) Room() (cuda.Room, error) {
	return d.Device.(interface{ Room() (cuda.Room, error) }).Room()
}

// Runs forwards to the GPU.
func (d simulatedDevice) Runs(op device.Op) error {
	return d.Device.(interface{ Runs(device.Op) error }).Runs(op)
}

// Recycle forwards to the GPU.
func (d simulatedDevice) Recycle(s device.Stream) {
	d.Device.(interface{ Recycle(device.Stream) }).Recycle(s)
}

// Close closes the device. Its error is also of work that did wrong, and of what
// was never given back.
func (d simulatedDevice) Close() error {
	errs := []error{d.Device.Close()}
	d.m.Wait()
	for _, f := range d.m.Faults() {
		errs = append(errs, f)
	}
	if d.open.Add(-1) > 0 {
		return errors.Join(errs...) // what there is may be the others'
	}
	for _, leak := range d.m.Leaks() {
		errs = append(errs, errors.New("left on the simulated machine: "+leak))
	}
	return errors.Join(errs...)
}
