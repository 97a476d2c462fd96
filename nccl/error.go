package nccl

import (
	"fmt"
	"strings"
)

// Error is a failed NCCL call, or an asynchronous error from earlier work.
type Error struct {
	Call   string // such as "ncclAllGather"; "ncclCommGetAsyncError" for an asynchronous error
	Code   int    // the ncclResult_t
	Name   string // "ncclRemoteError"
	Text   string // NCCL's description, such as "remote process exited or there was a network error"
	Where  string // the communicator
	Detail string // the message from ncclGetLastError, and the purpose of the call
}

func (e *Error) Error() string {
	var s strings.Builder
	fmt.Fprintf(&s, "%s: %s: %s (%d): %s", e.Where, e.Call, e.Name, e.Code, e.Text)
	if e.Detail != "" {
		fmt.Fprintf(&s, ": %s", e.Detail)
	}
	if hint := e.hint(); hint != "" {
		fmt.Fprintf(&s, "; %s", hint)
	}
	return s.String()
}

// hint returns advice on fixing the error, or "".
func (e *Error) hint() string {
	switch {
	case e.networkUnavailable():
		return ""
	case e.Code == unhandledCUDA && strings.Contains(e.Detail, "peer access is not supported"): // CUDA error 217
		return "set NCCL_CUMEM_HOST_ENABLE=0 on every node, because NCCL's cuMem host buffers can fail without GPU peer access"
	}
	return hints[e.Code]
}

// networkUnavailable reports whether NCCL could not initialize the requested network (ncclNetInit).
func (e *Error) networkUnavailable() bool {
	return e.Code == invalidUsage && strings.Contains(e.Detail, "Failed to initialize any NET plugin")
}

// Lost reports whether the cause is a failed peer, link or device, as opposed to incorrect use of
// NCCL.
func (e *Error) Lost() bool {
	switch e.Code {
	case unhandledCUDA, systemError, remoteError, timedOut:
		return true
	}
	return false
}

// Values of ncclResult_t. NCCL 2.30 added timedOut.
const (
	success         = 0
	unhandledCUDA   = 1
	systemError     = 2
	internalError   = 3
	invalidArgument = 4
	invalidUsage    = 5
	remoteError     = 6
	inProgress      = 7
	timedOut        = 8
)

var resultNames = map[int]string{
	unhandledCUDA: "ncclUnhandledCudaError", systemError: "ncclSystemError", internalError: "ncclInternalError",
	invalidArgument: "ncclInvalidArgument", invalidUsage: "ncclInvalidUsage", remoteError: "ncclRemoteError",
	inProgress: "ncclInProgress", timedOut: "ncclTimeout",
}

// hints maps an ncclResult_t to advice on fixing it.
var hints = map[int]string{
	unhandledCUDA: "a CUDA call failed inside NCCL; see the NCCL log (NCCL_DEBUG_FILE)",
	systemError:   "a system call failed inside NCCL; check free space in /dev/shm (docker run --shm-size=8g), the locked-memory limit (ulimit -l), the network and the NCCL log (NCCL_DEBUG_FILE)",
	invalidUsage:  "common causes are two ranks on one GPU, mixed NCCL versions and an unavailable network; see the NCCL log (NCCL_DEBUG_FILE)",
	remoteError:   "a peer exited or lost its connection; see that rank's log",
}

// versionText formats an NCCL version number: 22907 is "2.29.7".
func versionText(v int) string { return fmt.Sprintf("%d.%d.%d", v/10000, v/100%100, v%100) }
