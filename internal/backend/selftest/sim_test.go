//go:build sim && cgo && linux

package selftest

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
)

// A false alarm would stop every run on real GPUs, whose tensor cores truncate.
func TestOperationsPassWithAdaRounding(t *testing.T) {
	m, err := sim.Start(sim.Config{Devices: []sim.Device{sim.L4()}, AdaRounding: true})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	driver, err := cuda.OpenTable(m.Table(), m.BLAS())
	if err != nil {
		t.Fatal(err)
	}
	dev, err := cuda.New(driver, cuda.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	rng := rand.New(rand.NewPCG(1, 5))
	for tested := 0; tested < 8; {
		plan := randomPlan(t, rng)
		if plan.Type != device.BF16 { // fp32 uses no tensor cores
			continue
		}
		tested++
		t.Run(fmt.Sprint(tested), func(t *testing.T) {
			if r, err := Operations(dev, plan); err != nil || r.Checks == 0 || len(r.Mismatches)+len(r.Untested) > 0 {
				t.Errorf("head size %d: got %+v and error %v", plan.Model.HeadSize, r, err)
			}
		})
	}
}
