// Package nvml reads GPU status from the NVIDIA Management Library through go-nvml: clocks, power,
// temperature, throttling, ECC errors, memory use and running processes. GPUs are identified by UUID.
//
// The library is part of the driver, so its absence is expected on some machines (ErrNoLibrary). Any single value
// may be unknown, with a reason, if the driver, GPU or container does not provide it.
//
// The package needs cgo and Linux. go-nvml leaves the NVML symbols undefined at link time, which would crash the
// program under eager symbol binding or when an older driver lacks a function. forward_linux.c therefore defines
// them and forwards each call to the loaded library. Because go-nvml's linker flag permits any undefined symbol, a
// test in cmd/gofsdp checks the binary for them.
package nvml

import (
	"errors"

	"github.com/gofsdp/gofsdp/internal/record"
)

// Override is the environment variable that gives the library's path.
const Override = "GOFSDP_LIBNVML"

// ErrNoLibrary means that NVML is not installed.
var ErrNoLibrary = errors.New("no library")

// Sources configures the search for the library. The zero value searches this machine.
type Sources struct {
	// Root is prepended to the standard library directories, to search a container image that is unpacked in a
	// directory.
	Root string
	// Env looks up environment variables. If it is nil, os.Getenv is used.
	Env func(string) string
}

// Report is a snapshot of all GPUs' status, for display and for run records.
type Report struct {
	Library string               `json:"library,omitempty"` // path of the loaded library
	Problem string               `json:"problem,omitempty"` // why devices could not be queried
	Release record.Value[string] `json:"release"`           // the driver's release, such as "535.161.08"
	Devices []Device             `json:"devices,omitempty"`
}

// Device is a snapshot of one GPU's status.
type Device struct {
	UUID        string                  `json:"uuid"`
	PCI         string                  `json:"pci"` // in the driver API's format, such as "0000:38:00.0"
	Name        record.Value[string]    `json:"name"`
	Memory      record.Value[Memory]    `json:"memory"`
	SMClock     record.Value[Clock]     `json:"sm_clock"`
	MemoryClock record.Value[Clock]     `json:"memory_clock"`
	Power       record.Value[Power]     `json:"power"`
	Temperature record.Value[int]       `json:"temperature"` // the GPU's temperature in degrees Celsius
	Slowed      record.Value[[]string]  `json:"slowed"`      // the active clock throttle reasons; see Harmless
	ECC         record.Value[ECC]       `json:"ecc"`
	MIG         record.Value[bool]      `json:"mig"` // Multi-Instance GPU mode is enabled
	Link        record.Value[Link]      `json:"pcie"`
	Processes   record.Value[[]Process] `json:"processes"` // compute processes, with PIDs as NVML sees them
}

// Memory is a GPU's memory size and usage in bytes.
type Memory struct {
	Total int64 `json:"total"`
	Used  int64 `json:"used"` // by all processes and the driver
}

// Clock is a current and a maximum frequency in MHz.
type Clock struct {
	Now int `json:"now"`
	Max int `json:"max"`
}

// Power is a GPU's power draw and limit in watts.
type Power struct {
	Now   float64 `json:"now"`
	Limit float64 `json:"limit"` // the enforced power limit
}

// ECC counts memory errors since the driver was loaded.
type ECC struct {
	On          bool   `json:"on"`
	Corrected   uint64 `json:"corrected"`
	Uncorrected uint64 `json:"uncorrected"`
}

// Link describes the PCIe link. An idle GPU's link may be slower than it is under load.
type Link struct {
	Generation    int `json:"generation"`
	Width         int `json:"width"`
	MaxGeneration int `json:"max_generation"`
	MaxWidth      int `json:"max_width"`
}

// Process is a compute process on the GPU.
type Process struct {
	PID    int   `json:"pid"`
	Memory int64 `json:"memory"` // bytes; -1 if unknown
}

// reasons lists the clock throttle reasons (nvmlClocksEventReason* in nvml.h), and whether each is expected
// on a healthy GPU.
var reasons = []struct {
	bit      uint64
	name     string
	harmless bool
}{
	{0x1, "idle", true},
	{0x2, "application clocks", false},
	{0x4, "power limit", true}, // normal for an L4 under heavy load
	{0x8, "hardware slowdown", false},
	{0x10, "sync boost", false},
	{0x20, "software's thermal slowdown", false},
	{0x40, "hardware's thermal slowdown", false},
	{0x80, "power brake", false},
	{0x100, "display clocks", false},
}

// Harmless reports whether a throttle reason is expected on a healthy GPU.
func Harmless(reason string) bool {
	for _, r := range reasons {
		if r.name == reason {
			return r.harmless
		}
	}
	return false
}

// Find returns the device with the given UUID, and whether there is one.
func (r Report) Find(uuid string) (Device, bool) {
	for _, d := range r.Devices {
		if d.UUID == uuid {
			return d, true
		}
	}
	return Device{}, false
}
