//go:build !(cgo && linux)

package cuda

import (
	"fmt"
	"runtime"

	"github.com/gofsdp/gofsdp/device"
)

// Driver is a placeholder: CUDA needs cgo on Linux.
type Driver struct{}

// Open returns an error, because this build has no CUDA support.
func Open(Sources) (*Driver, error) {
	return nil, fmt.Errorf("%w: CUDA needs a build with cgo for Linux (this binary is for %s); build on Linux with CGO_ENABLED=1 and a C compiler", ErrNoLibrary, runtime.GOOS)
}

// Find reports that this build has no CUDA support.
func (s Sources) Find() Report {
	_, err := Open(s)
	return Report{State: NoLibrary, Problem: err.Error()}
}

// New always fails, because this build cannot open a Driver.
func New(*Driver, Options) (device.Device, error) { return nil, ErrNoLibrary }

// CompiledKernels returns nil, because this build has no CUDA support.
func CompiledKernels(device.Device) []Compiled { return nil }
