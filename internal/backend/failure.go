package backend

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/nccl"
)

// Classify attaches the exit and cause codes from which the launcher finds the root cause. ended
// is the context that is canceled when the run has failed elsewhere.
func (c Choice) Classify(ended context.Context, err error) error {
	switch nonFinite, _ := errors.AsType[*train.NotFinite](err); {
	case errors.Is(err, nccl.ErrRequiredNetwork):
		return exit.User(err)
	case nonFinite != nil && nonFinite.Elsewhere:
		return exit.WithCode(err, exit.Stopped)
	case nonFinite != nil: // the root cause, whatever failed after it
		return exit.WithCode(err, exit.Failure)
	case c.GPUs != nil:
		return classifyGPU(ended, err)
	}
	return classifyCPU(ended, err)
}

// classifyCPU distinguishes a timeout, a lost peer and another rank's failure.
func classifyCPU(ended context.Context, err error) error {
	c := failedCollective(err)
	caused := c != nil && c.Missing == nil
	switch {
	case ended.Err() != nil && (caused || errors.Is(err, context.Canceled)):
		return context.Cause(ended)
	case caused:
		return exit.WithCode(err, exit.Stopped)
	case c == nil:
		return err
	case errors.Is(c, collective.ErrDeadline):
		return exit.WithCode(exit.WithCause(err, exit.CauseCollectiveTimeout), exit.Hung)
	}
	return exit.WithCode(err, exit.Lost)
}

// failedCollective returns, of the collectives that have failed in err, the first
// that misses a rank, else the first; nil where there are none. One that fails
// ends the others of its rank.
func failedCollective(err error) (first *collective.Error) {
	c, ok := err.(*collective.Error)
	if ok && c.Missing != nil {
		return c
	}
	first = c
	var parts []error
	switch e := err.(type) {
	case interface{ Unwrap() []error }:
		parts = e.Unwrap()
	case interface{ Unwrap() error }:
		parts = []error{e.Unwrap()}
	}
	for _, part := range parts {
		if c := failedCollective(part); c != nil && (first == nil || first.Missing == nil && c.Missing != nil) {
			first = c
		}
	}
	return first
}

// classifyGPU reports a timeout or a lost peer, since NCCL does not say which peer
// failed or why. The launcher may learn a better cause.
func classifyGPU(ended context.Context, err error) error {
	var c *collective.Error
	var n *nccl.Error
	var d *cuda.Error
	hung := errors.Is(err, collective.ErrDeadline)
	gone := errors.As(err, &n) && n.Lost() || errors.As(err, &d) && d.Lost()
	switch {
	case ended.Err() != nil && (errors.As(err, &c) || hung || gone || errors.Is(err, context.Canceled)):
		return context.Cause(ended)
	case hung:
		return exit.WithCode(exit.WithCause(err, exit.CauseCollectiveTimeout), exit.Hung)
	case gone:
		return exit.WithCode(err, exit.Lost)
	}
	return err
}

// OnRefusedGraph lets the GPUs that open afterwards go on without CUDA graphs, unless scaling.graphs is on.
// See cuda.Options.
func (c Choice) OnRefusedGraph(report func(error)) {
	if c.GPUs != nil {
		c.GPUs.onRefusedGraph = report
	}
}

// IsHangOrSticky reports whether a collective timed out, or the GPU became unusable.
func IsHangOrSticky(err error) bool {
	d, _ := errors.AsType[*cuda.Error](err)
	return errors.Is(err, collective.ErrDeadline) || d != nil && d.Lost()
}

// IsOutOfMemory reports whether the GPU's memory ran out. A lack of pinned host memory has the same code, but
// a smaller plan would only offload more. NCCL gives the cause only in its messages.
func IsOutOfMemory(err error) bool {
	if d, ok := errors.AsType[*cuda.Error](err); ok {
		return d.Name == "CUDA_ERROR_OUT_OF_MEMORY" && !strings.Contains(d.Call, "Host") || d.Name == "CUBLAS_STATUS_ALLOC_FAILED"
	}
	n, ok := errors.AsType[*nccl.Error](err)
	if !ok || n.Name != "ncclUnhandledCudaError" {
		return false
	}
	messages := n.Detail + "\n" + readNCCLLog()
	if ncclDeviceAllocFailed.MatchString(messages) {
		return true
	}
	return ncclOutOfMemory.MatchString(messages) && !strings.Contains(messages, "Failed to CUDA host alloc")
}

// IsFirstCollectiveHang reports whether a communicator timed out before it had finished any collective.
func IsFirstCollectiveHang(err error) bool {
	c := failedCollective(err)
	return c != nil && c.Number == 0 && errors.Is(c, collective.ErrDeadline)
}

// IsNVLSFailure reports whether a communicator could not set up NVLink SHARP (NVLS), the collectives that run in
// an NVSwitch.
func IsNVLSFailure(err error) bool {
	n, ok := errors.AsType[*nccl.Error](err)
	return ok && n.Call == "ncclCommInitRankConfig" && (strings.Contains(n.Detail, "NVLS") || ncclNVLSWarning.MatchString(readNCCLLog()))
}

// readNCCLLog returns this process's NCCL log, or "".
func readNCCLLog() string {
	host, _ := os.Hostname()
	host, _, _ = strings.Cut(host, ".") // as NCCL shortens it
	path := strings.NewReplacer("%%", "%", "%h", host, "%p", strconv.Itoa(os.Getpid())).Replace(os.Getenv("NCCL_DEBUG_FILE"))
	var log []byte
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
		log, _ = os.ReadFile(path) // the last message may suffice
	}
	return string(log)
}

var (
	ncclNVLSWarning       = lazyregexp.New(`nvls\.cc:\d+ .*NCCL WARN`)
	ncclDeviceAllocFailed = lazyregexp.New(`Failed to CUDA [cm]alloc`)
	ncclOutOfMemory       = lazyregexp.New(`Cuda failure.*out of memory`) // of the device or the host
)
