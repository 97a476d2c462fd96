//go:build sim && cgo && linux

package sim

import (
	"errors"
	"fmt"
)

// Status is a cublasStatus_t, with the values and names of the cuBLAS reference.
type Status int32

// The statuses that the simulator returns.
const (
	BLASSuccess         Status = 0
	BLASNotInitialized  Status = 1
	BLASAllocFailed     Status = 3
	BLASInvalidValue    Status = 7
	BLASExecutionFailed Status = 13
	BLASInternalError   Status = 14
	BLASNotSupported    Status = 15
)

var statusNames = map[Status]string{
	BLASSuccess:         "CUBLAS_STATUS_SUCCESS",
	BLASNotInitialized:  "CUBLAS_STATUS_NOT_INITIALIZED",
	BLASAllocFailed:     "CUBLAS_STATUS_ALLOC_FAILED",
	BLASInvalidValue:    "CUBLAS_STATUS_INVALID_VALUE",
	BLASExecutionFailed: "CUBLAS_STATUS_EXECUTION_FAILED",
	BLASInternalError:   "CUBLAS_STATUS_INTERNAL_ERROR",
	BLASNotSupported:    "CUBLAS_STATUS_NOT_SUPPORTED",
}

// String returns the status's name in the cuBLAS header.
func (s Status) String() string {
	if name, ok := statusNames[s]; ok {
		return name
	}
	return fmt.Sprintf("cublasStatus_t %d", int32(s))
}

// declined is a rejected cuBLAS call: its status and the reason.
type declined struct {
	status Status
	why    string
}

func (d *declined) Error() string { return d.status.String() + ": " + d.why }

// decline returns the error for a rejected cuBLAS call.
func decline(s Status, format string, args ...any) error {
	return &declined{s, fmt.Sprintf(format, args...)}
}

// declineFor wraps a driver error in a cuBLAS status. It returns nil if err is nil.
func declineFor(s Status, err error) error {
	if err == nil {
		return nil
	}
	return &declined{s, err.Error()}
}

// statusOf converts a call's error to its cuBLAS status.
func statusOf(err error) Status {
	var d *declined
	switch {
	case err == nil:
		return BLASSuccess
	case errors.As(err, &d):
		return d.status
	}
	return BLASInternalError
}
