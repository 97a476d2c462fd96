//go:build cgo && linux

package cuda

// #include "blas.h"
// #include "call.h"
// #include "load.h"
// #include <stdlib.h>
// #cgo CFLAGS: -std=gnu23
// #cgo LDFLAGS: -ldl
import "C"

import (
	"errors"
	"fmt"
	"strings"
	"unsafe"

	"github.com/gofsdp/gofsdp/internal/base/nvlibs"
)

// Driver is a loaded CUDA driver and its function table. It is never unloaded.
type Driver struct {
	table   *C.gofsdp_driver
	version int
	library Library
	blas    *C.gofsdp_blas // nil if cuBLAS is unavailable
	noBLAS  error          // why Open could not load cuBLAS

	zeroesPinned bool // new pinned memory needs no clearing; NVIDIA does not promise that
}

// Open loads the CUDA driver and cuBLAS, and initializes the driver. Its error wraps ErrNoLibrary
// or ErrNoDevice, or else explains why the installed driver is unusable and how to fix it. A
// missing cuBLAS is reported later, by New.
func Open(s Sources) (*Driver, error) {
	d, _, err := s.open()
	if err != nil {
		return nil, err
	}
	target := d.target()
	handle, _, lib, err := s.openBLAS(target)
	if err != nil {
		d.noBLAS = fmt.Errorf("cuda: GEMM needs cuBLAS: %w", err)
		return d, nil
	}
	d.blas, d.noBLAS = s.fillBLAS(handle, lib, target)
	return d, nil
}

// OpenTable is like Open, but uses function tables from the caller, such as the simulator's. table
// is a gofsdp_driver, and blas is a gofsdp_blas, or nil to run without GEMMs. Every entry must be
// set, and the tables must stay valid until the process exits. Handles that their functions return
// must look like non-Go addresses: the Go runtime rejects pointer values below 4096.
func OpenTable(table, blas unsafe.Pointer) (*Driver, error) {
	d := &Driver{table: (*C.gofsdp_driver)(table), blas: (*C.gofsdp_blas)(blas), library: Library{Name: "the simulated driver"}}
	d.zeroesPinned = true // untouched pages then cost no RAM, so plans of real size fit
	return d, d.start()
}

// fillBLAS builds the function table of a loaded cuBLAS. Its error lists the missing symbols and
// the fix.
func (s Sources) fillBLAS(handle unsafe.Pointer, lib Library, t nvlibs.Target) (*C.gofsdp_blas, error) {
	table := (*C.gofsdp_blas)(C.calloc(1, C.sizeof_gofsdp_blas))
	var missing [4]*C.char
	if numMissing := int(C.gofsdp_fill_blas(handle, table, &missing[0], C.int(len(missing)))); numMissing > 0 {
		C.free(unsafe.Pointer(table))
		return nil, fmt.Errorf("cuda: %s (%s, version %s) has no %s; cuBLAS 12 or 13 is needed: %s", lib.Name, lib.Path, lib.Version,
			formatMissingSymbols(missing[:], numMissing), t.BLAS().Advice(OverrideBLAS, s.env(OverrideBLAS) != ""))
	}
	return table, nil
}

// formatMissingSymbols lists the names in first, followed by a count of the other missing symbols.
func formatMissingSymbols(first []*C.char, numMissing int) string {
	var names []string
	for _, name := range first[:min(numMissing, len(first))] {
		names = append(names, C.GoString(name))
	}
	if more := numMissing - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, ", ")
}

// open loads and initializes the driver. It returns the Library description even if the driver is
// unusable.
func (s Sources) open() (*Driver, Library, error) {
	handle, lib, err := s.load(driver, nil)
	if err != nil {
		return nil, lib, err
	}
	lib.Release = driverRelease(lib.Path)
	d := &Driver{table: (*C.gofsdp_driver)(C.calloc(1, C.sizeof_gofsdp_driver)), library: lib}
	var missing [4]*C.char
	numMissing := int(C.gofsdp_fill(handle, d.table, &missing[0], C.int(len(missing))))
	if d.table.cuDriverGetVersion != nil {
		d.queryVersion()
	}
	if numMissing > 0 {
		err := fmt.Errorf("cuda: %s has no %s; %s", d.description(), formatMissingSymbols(missing[:], numMissing), driverUpgradeHint)
		C.free(unsafe.Pointer(d.table))
		C.gofsdp_close(handle)
		return nil, d.library, err
	}
	if err := d.start(); err != nil {
		return nil, d.library, err
	}
	return d, d.library, nil
}

func (d *Driver) queryVersion() {
	var v C.int
	if C.call_cuDriverGetVersion(d.table, &v) == 0 {
		d.version = int(v)
		d.library.Version = versionText(d.version)
	}
}

// description returns the driver's name, path and CUDA version for error messages.
func (d *Driver) description() string {
	s := d.library.Name
	if d.library.Path != "" {
		s += " (" + d.library.Path + ")"
	}
	if d.version > 0 {
		s += ", for CUDA " + versionText(d.version) + ","
	}
	return s
}

// start checks the driver's version, which can be queried before cuInit, and then initializes it.
func (d *Driver) start() error {
	d.queryVersion()
	if d.version < minDriverVersion {
		return fmt.Errorf("cuda: %s is too old; %s", d.description(), driverUpgradeHint)
	}
	switch r := C.call_cuInit(d.table, 0); {
	case r == noDevice:
		return fmt.Errorf("%w: %s found no GPU; give the container GPUs (docker run --gpus all, nvidia.com/gpu in Kubernetes) and check CUDA_VISIBLE_DEVICES", ErrNoDevice, d.description())
	case r != 0:
		return d.failure(r, "cuInit", "the driver")
	}
	n, err := d.Count()
	if err == nil && n == 0 {
		err = fmt.Errorf("%w: %s reports 0 GPUs; check CUDA_VISIBLE_DEVICES", ErrNoDevice, d.description())
	}
	return err
}

// Version returns the CUDA version that the driver supports, such as "12.2".
func (d *Driver) Version() string { return versionText(d.version) }

// Count is the number of GPUs.
func (d *Driver) Count() (int, error) {
	var n C.int
	if r := C.call_cuDeviceGetCount(d.table, &n); r != 0 {
		return 0, d.failure(r, "cuDeviceGetCount", "the driver")
	}
	return int(n), nil
}

// Values of CUdevice_attribute.
const (
	multiprocessors        = 16
	unifiedAddressing      = 41
	capabilityMajor        = 75
	capabilityMinor        = 76
	maxSharedPerBlockOptIn = 97 // the limit after opting in with cuFuncSetAttribute
)

// Properties describes a GPU.
func (d *Driver) Properties(ordinal int) (Properties, error) {
	p := Properties{Ordinal: ordinal}
	var (
		dev   C.CUdevice
		name  [256]C.char
		pci   [32]C.char
		id    C.CUuuid
		bytes C.size_t
		err   error
	)
	check := func(call string, r C.CUresult) {
		if r != 0 && err == nil {
			err = d.failure(r, call, fmt.Sprintf("device %d", ordinal))
		}
	}
	check("cuDeviceGet", C.call_cuDeviceGet(d.table, &dev, C.int(ordinal)))
	if err != nil {
		if n, _ := d.Count(); ordinal >= n {
			err = fmt.Errorf("there are %d devices, numbered from 0: %w", n, err)
		}
		return p, err
	}
	check("cuDeviceGetName", C.call_cuDeviceGetName(d.table, &name[0], C.int(len(name)-1), dev))
	check("cuDeviceGetPCIBusId", C.call_cuDeviceGetPCIBusId(d.table, &pci[0], C.int(len(pci)-1), dev))
	check("cuDeviceGetUuid", C.call_cuDeviceGetUuid(d.table, &id, dev))
	check("cuDeviceTotalMem", C.call_cuDeviceTotalMem(d.table, &bytes, dev))
	attribute := func(which C.int) (v C.int) {
		check("cuDeviceGetAttribute", C.call_cuDeviceGetAttribute(d.table, &v, which, dev))
		return v
	}
	p.Name = C.GoString(&name[0])
	p.PCI = C.GoString(&pci[0])
	p.Memory = int64(bytes)
	u := C.GoBytes(unsafe.Pointer(&id), C.int(unsafe.Sizeof(id)))
	p.UUID = fmt.Sprintf("GPU-%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:])
	p.Major, p.Minor = int(attribute(capabilityMajor)), int(attribute(capabilityMinor))
	p.SMs, p.Shared = int(attribute(multiprocessors)), int64(attribute(maxSharedPerBlockOptIn))
	p.Unified = attribute(unifiedAddressing) != 0
	return p, err
}

// failure converts a driver result to an error with the driver's name and description for it.
func (d *Driver) failure(r C.CUresult, call, where string) *Error {
	e := &Error{Call: call, Code: int(r), Where: where, Name: "unknown error", Text: "no description from the driver"}
	var text *C.char
	if C.call_cuGetErrorName(d.table, r, &text) == 0 && text != nil {
		e.Name = C.GoString(text)
	}
	if C.call_cuGetErrorString(d.table, r, &text) == 0 && text != nil {
		e.Text = C.GoString(text)
	}
	return e
}

// Find reports the installed NVIDIA libraries and GPUs. It never fails: problems are recorded in
// the Report.
func (s Sources) Find() Report {
	var r Report
	var err error
	var d *Driver
	d, r.Driver, err = s.open()
	if d != nil {
		r.Devices, err = d.listDevices()
	}
	switch {
	case err == nil:
		r.State = Ready
	case errors.Is(err, ErrNoLibrary):
		r.State = NoLibrary
	case errors.Is(err, ErrNoDevice):
		r.State = NoDevice
	default:
		r.State = Unusable
	}
	if err != nil {
		r.Problem = err.Error()
	}
	target := d.target()
	var handle unsafe.Pointer
	if handle, r.BLASLt, r.BLAS, err = s.openBLAS(target); err == nil {
		table, err := s.fillBLAS(handle, r.BLAS, target)
		if err != nil {
			r.BLAS.Problem = err.Error()
		}
		C.free(unsafe.Pointer(table))
	}
	_, r.NCCL, _ = s.openNCCL(target) // the Library holds the error
	return r
}

// listDevices describes all GPUs. It returns an error if none of them is usable.
func (d *Driver) listDevices() (list []Properties, err error) {
	n, err := d.Count()
	if err != nil {
		return nil, err
	}
	var problems []error
	for i := range n {
		p, err := d.Properties(i)
		if err == nil {
			err = p.check()
		}
		if err != nil {
			p.Problem = err.Error()
			problems = append(problems, err)
		}
		list = append(list, p)
	}
	if len(problems) == n {
		err = errors.Join(problems...)
	}
	return list, err
}
