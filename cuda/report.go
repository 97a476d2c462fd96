package cuda

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/cuda/kernels"
	"github.com/gofsdp/gofsdp/device"
)

// These errors mean that the machine has no NVIDIA driver or no GPU, which is normal for a CPU
// machine. Any other error means that a GPU installation is broken.
var (
	ErrNoLibrary = errors.New("no library")
	ErrNoDevice  = errors.New("no device")
)

// State summarizes whether the CUDA driver and its GPUs are usable.
type State string

// The values of State.
const (
	NoLibrary State = "no library" // no driver is installed
	NoDevice  State = "no device"  // the driver finds no GPU
	Unusable  State = "unusable"   // the driver, or every GPU, is unusable; Report.Problem gives the reason
	Ready     State = "found"      // at least one GPU is usable
)

// Report describes a machine's NVIDIA libraries and GPUs, for display and for run records.
type Report struct {
	State   State        `json:"state"`
	Problem string       `json:"problem,omitempty"` // why State is not Ready, and how to fix it
	Driver  Library      `json:"driver"`
	BLASLt  Library      `json:"cublas_lt"`
	BLAS    Library      `json:"cublas"`
	NCCL    Library      `json:"nccl"`
	Devices []Properties `json:"devices,omitempty"`
}

// Library describes the result of searching for one shared library.
type Library struct {
	Name    string `json:"name"`              // the name that was looked up, such as "libnccl.so.2"
	Path    string `json:"path,omitempty"`    // with symlinks resolved; empty if the library was not opened
	Version string `json:"version,omitempty"` // such as "2.29.7"; for the driver, its CUDA version
	Release string `json:"release,omitempty"` // the driver's release, such as "535.161.08", if its file name has one
	Problem string `json:"problem,omitempty"` // why it could not be opened or used, and how to fix it
}

// Properties describes a GPU.
type Properties struct {
	Ordinal int    `json:"ordinal"`
	Name    string `json:"name"`
	UUID    string `json:"uuid"`
	PCI     string `json:"pci"`
	Major   int    `json:"major"` // the compute capability is Major.Minor
	Minor   int    `json:"minor"`
	SMs     int    `json:"sms"`
	Memory  int64  `json:"memory"` // bytes
	Shared  int64  `json:"shared"` // maximum shared memory per thread block, in bytes
	Unified bool   `json:"unified"`
	Problem string `json:"problem,omitempty"` // why the GPU is unusable; empty if it is usable
}

// check returns an error if the GPU lacks a required feature.
func (p Properties) check() error {
	switch {
	case p.Major < 8:
		return fmt.Errorf("cuda: device %d (%s) has compute capability %d.%d and no bf16; 8.0 or newer (A100, L4, H100) is needed", p.Ordinal, p.Name, p.Major, p.Minor)
	case !p.Unified:
		return fmt.Errorf("cuda: device %d (%s) has no unified addressing, which is required", p.Ordinal, p.Name)
	}
	return nil
}

// Compiled is a kernel's resource usage after JIT compilation. Kernel.Fits checks it against the
// kernel's budget.
type Compiled struct {
	Kernel    kernels.Kernel
	Registers int // per thread
	Spilled   int // bytes of local memory per thread, used for register spills
	Shared    int // maximum bytes of shared memory per block
}

// Options selects a GPU and configures how work is launched on it.
type Options struct {
	// Ordinal is the GPU's index among the visible devices (see CUDA_VISIBLE_DEVICES).
	Ordinal int
	// Urgent gives high priority to the streams whose names start with one of its entries.
	Urgent []string
	// Graphs captures the operation lists passed to LaunchAll as CUDA graphs.
	Graphs bool
	// OnRefusedGraph, if set, makes a failed capture no error unless it is sticky. The device then launches
	// that list and all later ones operation by operation. It calls this function once, which must not use the device.
	OnRefusedGraph func(error)
	// Synchronous waits for each operation before launching the next, so that a memory fault is
	// attributed to the operation that caused it. It is slow.
	Synchronous bool
}

// Error is a failed driver or cuBLAS call. The cause may be earlier asynchronous work.
type Error struct {
	Call   string    // "cuLaunchKernel"
	Code   int       // the CUresult or cublasStatus_t
	Name   string    // "CUDA_ERROR_INVALID_VALUE"
	Text   string    // the driver's description, such as "invalid argument"
	Where  string    // the device or stream, and the purpose of the call
	Op     device.Op // the operation being launched; nil if none or unknown
	Detail string    // extra context, such as the JIT log or an allocation's size
}

// Operation returns the failed operation, or nil if it is unknown. The engine uses it to name the
// position in its plan.
func (e *Error) Operation() device.Op { return e.Op }

// Lost reports whether this is a sticky CUDA error, which leaves the device unusable until the
// process restarts.
func (e *Error) Lost() bool { return isStickyError(e.Code) }

func (e *Error) Error() string {
	var s strings.Builder
	s.WriteString(e.Where)
	if e.Op != nil {
		fmt.Fprintf(&s, ": %s", device.Name(e.Op))
	}
	fmt.Fprintf(&s, ": %s: %s (%d): %s", e.Call, e.Name, e.Code, e.Text)
	if e.Detail != "" {
		fmt.Fprintf(&s, ": %s", e.Detail)
	}
	if isStickyError(e.Code) && e.Op != nil {
		s.WriteString("; the device is unusable until the process restarts")
	} else if isStickyError(e.Code) {
		s.WriteString("; earlier asynchronous work caused this, and the device is unusable until the process restarts")
	} else if hint := hints[e.Code]; hint != "" {
		fmt.Fprintf(&s, "; %s", hint)
	}
	return s.String()
}

// The CUresult values that are handled specially.
const (
	outOfMemory    = 2
	notInitialized = 3
	noDevice       = 100
	notFound       = 500
	notReady       = 600
)

// hints maps a CUresult to advice on fixing it.
var hints = map[int]string{
	outOfMemory: "the plan may leave too little for the libraries, or another process may hold the memory; nvidia-smi shows which",
	34:          "this libcuda is the toolkit's link-time stub, not a driver; remove its directory from LD_LIBRARY_PATH",
	46:          "another process has exclusive use of the device; nvidia-smi -q -d COMPUTE shows its compute mode",
	101:         "check CUDA_VISIBLE_DEVICES",
	218:         "the driver rejected the PTX",
	221:         "the PTX JIT compiler, libnvidia-ptxjitcompiler.so.1, was not found; put the directory of the loaded libcuda first on LD_LIBRARY_PATH",
	222:         driverUpgradeHint,
	802:         "check that NVIDIA Fabric Manager is running",
	803:         "libcuda and the kernel driver have different versions; in a container, remove /usr/local/cuda/compat from LD_LIBRARY_PATH or update the host's driver",
	804:         "cuda-compat does not support this GPU; remove /usr/local/cuda/compat from LD_LIBRARY_PATH and update the host's driver",
	999:         "the NVIDIA kernel modules or device files may be missing; run nvidia-smi",
}

// isStickyError reports whether a CUresult comes from earlier asynchronous work and leaves the
// context unusable.
func isStickyError(code int) bool {
	switch code {
	// In order: uncorrectable ECC and NVLink errors, a contained fault, an illegal address, a launch
	// timeout, a destroyed context, a device assert, other kernel faults, and a tensor memory leak.
	case 214, 220, 226, 700, 702, 709, 710, 714, 715, 716, 717, 718, 719, 721:
		return true
	}
	return false
}

// minDriverVersion is CUDA 12.2, the oldest driver that accepts the kernels' PTX ISA 8.2.
const minDriverVersion = 12020

const driverUpgradeHint = "a driver for CUDA 12.2 (R535) or newer is needed: update the host's driver or, on a data center GPU, put the cuda-compat directory (such as /usr/local/cuda/compat) first on LD_LIBRARY_PATH"

// versionText formats a CUDA version number: 12020 is "12.2".
func versionText(v int) string { return fmt.Sprintf("%d.%d", v/1000, v%1000/10) }

// ncclVersionText formats an NCCL version number: 22907 is "2.29.7".
func ncclVersionText(v int) string { return fmt.Sprintf("%d.%d.%d", v/10000, v/100%100, v%100) }

// driverRelease extracts the driver's release from a file name such as libcuda.so.535.161.08.
func driverRelease(path string) string {
	release, ok := strings.CutPrefix(filepath.Base(path), "libcuda.so.")
	if !ok || release == "1" {
		return ""
	}
	return release
}
