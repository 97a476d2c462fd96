//go:build !(cgo && linux)

package nccl

import (
	"context"
	"fmt"
	"runtime"

	"github.com/gofsdp/gofsdp/cuda"
)

// Library is a placeholder: NCCL needs cgo on Linux.
type Library struct{}

// Open returns an error, because this build has no NCCL support.
func Open(cuda.Sources) (*Library, error) {
	return nil, fmt.Errorf("%w: NCCL needs a build with cgo for Linux (this binary is for %s); build on Linux with CGO_ENABLED=1 and a C compiler", cuda.ErrNoLibrary, runtime.GOOS)
}

// Version returns "", because this build cannot open a Library.
func (l *Library) Version() string { return "" }

// Connect always fails, because this build cannot open a Library.
func (l *Library) Connect(context.Context, [][]int, int, ConnectSettings) (*Groups, error) {
	return nil, cuda.ErrNoLibrary
}
