//go:build cgo && linux

package nccl

// #include "call.h"
// #include "load.h"
// #include <stdlib.h>
// #cgo CFLAGS: -std=gnu23
// #cgo LDFLAGS: -ldl
import "C"

import (
	"fmt"
	"os"
	"strings"
	"unsafe"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/base/nvlibs"
)

// Library is a loaded NCCL and its function table. It is never unloaded.
type Library struct {
	table   *C.gofsdp_nccl
	version int
	found   cuda.Library
}

// Open finds and loads NCCL, which needs no GPU. Its error wraps cuda.ErrNoLibrary, or else
// explains why the installed library is unusable and how to fix it.
func Open(s cuda.Sources) (*Library, error) {
	handle, found, err := s.OpenNCCL()
	if err != nil {
		return nil, err
	}
	l := &Library{table: (*C.gofsdp_nccl)(C.calloc(1, C.sizeof_gofsdp_nccl)), found: found}
	var missing [4]*C.char
	if numMissing := int(C.gofsdp_nccl_fill(handle, l.table, &missing[0], C.int(len(missing)))); numMissing > 0 {
		var names []string
		for _, name := range missing[:min(numMissing, len(missing))] {
			names = append(names, C.GoString(name))
		}
		C.free(unsafe.Pointer(l.table))
		return nil, fmt.Errorf("nccl: %s (%s) is missing %d functions, including %s; %s: %s",
			found.Name, found.Path, numMissing, strings.Join(names, ", "), nvlibs.NCCLRequirement, installAdvice())
	}
	if err := l.checkVersion(); err != nil {
		return nil, err
	}
	return l, nil
}

// OpenTable is like Open, but uses a gofsdp_nccl function table from the caller, such as the
// simulator's. Every entry must be set, and the table must stay valid until the process exits.
func OpenTable(table unsafe.Pointer) (*Library, error) {
	l := &Library{table: (*C.gofsdp_nccl)(table), found: cuda.Library{Name: "simulated NCCL", Path: "simulated"}}
	if err := l.checkVersion(); err != nil {
		return nil, err
	}
	return l, nil
}

func installAdvice() string {
	return nvlibs.NCCL.Advice(cuda.OverrideNCCL, os.Getenv(cuda.OverrideNCCL) != "")
}

// checkVersion queries NCCL's version and rejects an unsupported one.
func (l *Library) checkVersion() error {
	var v C.int
	if r := C.call_ncclGetVersion(l.table, &v); r != success {
		return l.failure(r, "ncclGetVersion", "NCCL", nil)
	}
	l.version = int(v)
	l.found.Version = versionText(l.version)
	if objection := (nvlibs.Target{}).CheckNCCL("", l.Version()); objection != "" {
		return fmt.Errorf("nccl: %s (%s) %s: %s", l.found.Name, l.found.Path, objection, installAdvice())
	}
	return nil
}

// Version returns NCCL's version, such as "2.29.7".
func (l *Library) Version() string { return versionText(l.version) }

// Found describes the library file that was loaded.
func (l *Library) Found() cuda.Library { return l.found }

// UniqueID is an ncclUniqueId: the rendezvous address of a communicator's ranks. The process that
// created it listens for them.
type UniqueID [128]byte

// UniqueID calls ncclGetUniqueId, which needs a network interface but no GPU. This process must
// stay alive until all ranks have joined.
func (l *Library) UniqueID() (id UniqueID, err error) {
	if r := C.call_ncclGetUniqueId(l.table, (*C.ncclUniqueId)(unsafe.Pointer(&id))); r != success {
		return id, l.failure(r, "ncclGetUniqueId", "NCCL", nil)
	}
	return id, nil
}

// failure converts an NCCL result to an error with NCCL's description and last error message.
func (l *Library) failure(r C.ncclResult_t, call, where string, comm C.ncclComm_t) *Error {
	e := &Error{Call: call, Code: int(r), Where: where, Name: "unknown result"}
	if name, ok := resultNames[int(r)]; ok {
		e.Name = name
	}
	e.Text = C.GoString(C.call_ncclGetErrorString(l.table, r))
	if last := C.call_ncclGetLastError(l.table, comm); last != nil {
		e.Detail = strings.TrimSpace(C.GoString(last))
	}
	return e
}
