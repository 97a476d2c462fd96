package cpu

import (
	"fmt"
	"runtime"

	"github.com/gofsdp/gofsdp/device"
)

// Options say how a device computes.
type Options struct {
	// Threads of each operation; 0: one for each core that Go may use.
	Threads int
	// ISA names the level of the kernels; empty: the best that the machine has.
	ISA string
	// Window holds the device's Shared memory, where other processes are to read it; nil: memory of its own.
	Window *device.Window
}

// New returns a Device on this machine. Each of its streams has a pool of threads of its own, so that
// operations of two streams run side by side. It fails where the level is unknown or more than the
// machine has, or the number of threads is negative; a stream whose pool cannot be had fails itself.
func New(o Options) (device.Device, error) {
	level := Detect()
	if o.ISA != "" {
		asked, err := ParseISA(o.ISA)
		if err != nil {
			return nil, err
		}
		if asked > level {
			return nil, fmt.Errorf("cpu: instruction set %v was requested, but this machine supports %v", asked, level)
		}
		level = asked
	}
	if o.Threads < 0 {
		return nil, fmt.Errorf("cpu: %d threads, want 0 (all cores) or more", o.Threads)
	}
	if o.Threads == 0 {
		o.Threads = runtime.GOMAXPROCS(0)
	}
	return newDevice(device.Info{Name: modelName(), Kind: "cpu", Threads: o.Threads, Memory: memoryLimit()}, level, o.Window), nil
}

// host returns a Device of the host's memory, or of the window's where there is one.
func host(w *device.Window, info device.Info, open func(string) (device.Executor, error)) device.Device {
	if w != nil {
		return device.NewHostIn(w, info, open)
	}
	return device.NewHost(info, open)
}
