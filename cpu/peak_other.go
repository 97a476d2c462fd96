//go:build !(cgo && (amd64 || arm64))

package cpu

import (
	"errors"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

var errNoKernels = errors.New("cpu: measuring peak performance requires the C kernels; build with cgo on amd64 or arm64")

// PeakFLOPS fails: it measures what C kernels could reach.
func PeakFLOPS(threads int, isa ISA, typ device.DType, d time.Duration) (float64, error) {
	return 0, errNoKernels
}
