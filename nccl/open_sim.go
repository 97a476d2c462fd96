//go:build sim && cgo && linux

package nccl

// #include "table.h"
import "C"

import (
	"unsafe"

	"github.com/gofsdp/gofsdp/cuda"
)

// OpenTable is like Open, but uses a gofsdp_nccl function table from the caller, such as the
// simulator's. Every entry must be set, and the table must stay valid until the process exits.
func OpenTable(table unsafe.Pointer) (*Library, error) {
	l := &Library{table: (*C.gofsdp_nccl)(table), found: cuda.Library{Name: "simulated NCCL", Path: "simulated"}}
	if err := l.checkVersion(); err != nil {
		return nil, err
	}
	return l, nil
}
