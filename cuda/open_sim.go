//go:build sim && cgo && linux

package cuda

// #include "blas.h"
import "C"

import "unsafe"

// OpenTable is like Open, but uses function tables from the caller, such as the simulator's. table
// is a gofsdp_driver, and blas is a gofsdp_blas, or nil to run without GEMMs. Every entry must be
// set, and the tables must stay valid until the process exits. Handles that their functions return
// must look like non-Go addresses: the Go runtime rejects pointer values below 4096.
func OpenTable(table, blas unsafe.Pointer) (*Driver, error) {
	d := &Driver{table: (*C.gofsdp_driver)(table), blas: (*C.gofsdp_blas)(blas), library: Library{Name: "the simulated driver"}}
	d.zeroesPinned = true // untouched pages then cost no RAM, so plans of real size fit
	return d, d.start()
}
