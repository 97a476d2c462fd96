//go:build !(sim && cgo && linux)

package backend

import "errors"

// simulated fails: release builds do not include the simulator.
func simulated(Slot) (*GPUs, error) {
	return nil, errors.New("scaling.device: sim: this program has no simulated GPUs, which are for tests; build one that has: go build -tags sim ./cmd/gofsdp (on Linux, with a C compiler), or make train DEVICE=sim")
}
