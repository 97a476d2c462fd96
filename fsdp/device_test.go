package fsdp

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// onDevices runs a test on the reference device and on the host's kernels at
// every level that this machine has, with one thread and with two. Under -short it
// uses only the highest level, which is much faster than the others. The generic level needs FULL=1 if there is a higher one.
func onDevices(t *testing.T, f func(*testing.T, device.Device)) {
	on := func(name string, dev device.Device, err error) {
		t.Run(name, func(t *testing.T) {
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := dev.Close(); err != nil {
					t.Error(err)
				}
			})
			if dev.Info().ISA == cpu.Generic.String() && cpu.Detect() != cpu.Generic {
				testtier.Full(t) // it is the slowest, and package cpu compares each of its kernels with the reference
			}
			f(t, dev)
		})
	}
	lowest := cpu.Detect()
	if !testing.Short() {
		on("reference", testdevice.NewReference(), nil)
		lowest = cpu.Generic
	}
	for isa := lowest; isa <= cpu.Detect(); isa++ {
		dev, err := cpu.New(cpu.Options{Threads: 1 + int(isa)%2, ISA: isa.String()})
		on(fmt.Sprintf("cpu %s", isa), dev, err)
	}
}
