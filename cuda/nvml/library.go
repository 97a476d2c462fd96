//go:build cgo && linux

package nvml

// #include "forward.h"
// #include <stdlib.h>
// #cgo CFLAGS: -std=gnu23
// #cgo LDFLAGS: -ldl
import "C"

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"unsafe"

	"github.com/NVIDIA/go-nvml/pkg/nvml"

	"github.com/gofsdp/gofsdp/internal/record"
)

const soname = "libnvidia-ml.so.1"

// Library is a loaded and initialized NVML. A process has only one: all calls go to the library that was
// opened last.
type Library struct {
	calls nvml.Interface
	path  string
}

// Open finds, loads and initializes NVML. Its error wraps ErrNoLibrary, or else explains why the installed
// library is unusable.
func Open(s Sources) (*Library, error) {
	files, err := s.files()
	if err != nil {
		return nil, err
	}
	file := files[0]
	if err = bind(file); err != nil {
		for _, other := range files[1:] {
			if bind(other) == nil {
				file, err = other, nil
				break
			}
		}
	}
	if err != nil {
		return nil, err
	}
	l := &Library{nvml.New(nvml.WithLibraryPath(file)), file}
	if r := l.calls.Init(); r != nvml.SUCCESS {
		return nil, fmt.Errorf("nvml: %s: nvmlInit: %s (%d)", file, errorText(r), int(r))
	}
	return l, nil
}

// bind loads file and forwards the NVML functions to it.
func bind(file string) error {
	runtime.LockOSThread() // dlerror's state is per thread
	defer runtime.UnlockOSThread()
	name := C.CString(file)
	defer C.free(unsafe.Pointer(name))
	if why := C.gofsdp_nvml_open(name); why != nil {
		return fmt.Errorf("nvml: %w: %s; NVML is part of NVIDIA's driver; in a container, add utility to NVIDIA_DRIVER_CAPABILITIES", ErrNoLibrary, C.GoString(why))
	}
	return nil
}

// files returns the paths to try and the soname for the dynamic loader, best first. The driver may be
// mounted outside the loader's search path, as in /usr/local/nvidia.
func (s Sources) files() (list []string, err error) {
	env := s.Env
	if env == nil {
		env = os.Getenv
	}
	if file := env(Override); file != "" {
		if _, err := os.Stat(file); err != nil {
			return nil, fmt.Errorf("nvml: %s: %w; set it to the library's path, or unset it", Override, err)
		}
		return []string{file}, nil
	}
	for _, pattern := range []string{"/usr/lib64/", "/usr/lib/*-linux-gnu/", "/usr/local/nvidia/lib64/", "/usr/lib/wsl/lib/"} {
		found, _ := filepath.Glob(s.Root + pattern + soname) // Glob fails only on a malformed pattern
		list = append(list, found...)
	}
	if s.Root == "" {
		return append([]string{soname}, list...), nil
	}
	return append(list, soname), nil
}

// Close shuts NVML down.
func (l *Library) Close() error {
	if r := l.calls.Shutdown(); r != nvml.SUCCESS {
		return fmt.Errorf("nvml: nvmlShutdown: %s", errorText(r))
	}
	return nil
}

// errorText returns NVML's description of a result, in lower case.
func errorText(r nvml.Return) string { return strings.ToLower(r.Error()) }

type resultError nvml.Return

func (e resultError) Error() string { return errorText(nvml.Return(e)) }

// query runs call, or returns an error without calling it if the library lacks the named function.
func (l *Library) query[T any](function string, call func() (T, nvml.Return)) (T, error) {
	var none T
	if l.calls.Extensions().LookupSymbol(function) != nil {
		return none, fmt.Errorf("this driver has no %s", function)
	}
	v, r := call()
	if r != nvml.SUCCESS {
		return none, fmt.Errorf("%s: %w", function, resultError(r))
	}
	return v, nil
}

// Report queries the status of all GPUs.
func (l *Library) Report() Report {
	r := Report{Library: l.path}
	r.Release = record.ValueOf(l.query("nvmlSystemGetDriverVersion", l.calls.SystemGetDriverVersion))
	n, err := l.query("nvmlDeviceGetCount_v2", l.calls.DeviceGetCount)
	if err != nil {
		r.Problem = "nvml: " + err.Error()
		return r
	}
	for i := range n {
		d, err := l.query("nvmlDeviceGetHandleByIndex_v2", func() (nvml.Device, nvml.Return) { return l.calls.DeviceGetHandleByIndex(i) })
		if err != nil {
			r.Problem = fmt.Sprintf("nvml: device %d: %v", i, err)
			continue
		}
		r.Devices = append(r.Devices, l.device(d))
	}
	return r
}

// HasNVLink reports whether NVLink connects every pair of the GPUs with the given UUIDs.
func (l *Library) HasNVLink(uuids []string) (bool, error) {
	var devices []nvml.Device
	for _, uuid := range uuids {
		d, err := l.query("nvmlDeviceGetHandleByUUID", func() (nvml.Device, nvml.Return) { return l.calls.DeviceGetHandleByUUID(uuid) })
		if err != nil {
			return false, fmt.Errorf("nvml: device %s: %w", uuid, err)
		}
		for _, peer := range devices {
			status, err := l.query("nvmlDeviceGetP2PStatus", func() (nvml.GpuP2PStatus, nvml.Return) {
				return d.GetP2PStatus(peer, nvml.P2P_CAPS_INDEX_NVLINK)
			})
			if err != nil {
				return false, fmt.Errorf("nvml: device %s: %w", uuid, err)
			}
			if status != nvml.P2P_STATUS_OK {
				return false, nil
			}
		}
		devices = append(devices, d)
	}
	return true, nil
}

// memory counts memory that the driver reserves as used, which is all that older drivers report.
func (l *Library) memory(d nvml.Device) (Memory, error) {
	m, err := l.query("nvmlDeviceGetMemoryInfo", d.GetMemoryInfo)
	return Memory{Total: int64(m.Total), Used: int64(m.Used)}, err
}

// combine builds a value from two query results. It is unknown if either query failed.
func combine[A, B, T any](a A, errA error, b B, errB error, make func(A, B) T) record.Value[T] {
	if err := errors.Join(errA, errB); err != nil {
		return record.Unknown[T](strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return record.Known(make(a, b))
}

func (l *Library) device(d nvml.Device) (out Device) {
	out.UUID, _ = l.query("nvmlDeviceGetUUID", d.GetUUID)
	if p, err := l.query("nvmlDeviceGetPciInfo_v3", d.GetPciInfo); err == nil {
		out.PCI = fmt.Sprintf("%04x:%02x:%02x.0", p.Domain, p.Bus, p.Device)
	}
	out.Name = record.ValueOf(l.query("nvmlDeviceGetName", d.GetName))
	out.Memory = record.ValueOf(l.memory(d))
	out.SMClock, out.MemoryClock = l.clock(d, nvml.CLOCK_SM), l.clock(d, nvml.CLOCK_MEM)

	now, errNow := l.query("nvmlDeviceGetPowerUsage", d.GetPowerUsage)
	limit, errLimit := l.query("nvmlDeviceGetEnforcedPowerLimit", d.GetEnforcedPowerLimit)
	out.Power = combine(now, errNow, limit, errLimit, func(a, b uint32) Power {
		return Power{Now: float64(a) / 1000, Limit: float64(b) / 1000}
	})

	celsius, err := l.query("nvmlDeviceGetTemperature", func() (uint32, nvml.Return) { return d.GetTemperature(nvml.TEMPERATURE_GPU) })
	out.Temperature = record.ValueOf(int(celsius), err)

	bits, err := l.query("nvmlDeviceGetCurrentClocksThrottleReasons", d.GetCurrentClocksThrottleReasons)
	out.Slowed = record.ValueOf(throttleReasons(bits), err)

	out.ECC = record.ValueOf(l.ecc(d))
	mode, err := l.query("nvmlDeviceGetMigMode", func() (int, nvml.Return) { now, _, r := d.GetMigMode(); return now, r })
	out.MIG = record.ValueOf(mode == nvml.DEVICE_MIG_ENABLE, err)
	if errors.Is(err, resultError(nvml.ERROR_NOT_SUPPORTED)) {
		out.MIG = record.Known(false) // this GPU does not support MIG
	}
	out.Link = record.ValueOf(l.link(d))
	out.Processes = record.ValueOf(l.processes(d))
	return out
}

func (l *Library) clock(d nvml.Device, of nvml.ClockType) record.Value[Clock] {
	now, errNow := l.query("nvmlDeviceGetClockInfo", func() (uint32, nvml.Return) { return d.GetClockInfo(of) })
	maximum, errMax := l.query("nvmlDeviceGetMaxClockInfo", func() (uint32, nvml.Return) { return d.GetMaxClockInfo(of) })
	return combine(now, errNow, maximum, errMax, func(a, b uint32) Clock { return Clock{Now: int(a), Max: int(b)} })
}

// throttleReasons names the set bits. Unknown bits are reported in hexadecimal.
func throttleReasons(bits uint64) []string {
	list := []string{}
	for _, r := range reasons {
		if bits&r.bit != 0 {
			list = append(list, r.name)
			bits &^= r.bit
		}
	}
	if bits != 0 {
		list = append(list, fmt.Sprintf("reasons %#x", bits))
	}
	return list
}

func (l *Library) ecc(d nvml.Device) (e ECC, err error) {
	mode, err := l.query("nvmlDeviceGetEccMode", func() (nvml.EnableState, nvml.Return) { now, _, r := d.GetEccMode(); return now, r })
	if err != nil || mode != nvml.FEATURE_ENABLED {
		return e, err
	}
	e.On = true
	count := func(kind nvml.MemoryErrorType) (uint64, error) {
		return l.query("nvmlDeviceGetTotalEccErrors", func() (uint64, nvml.Return) { return d.GetTotalEccErrors(kind, nvml.VOLATILE_ECC) })
	}
	if e.Corrected, err = count(nvml.MEMORY_ERROR_TYPE_CORRECTED); err != nil {
		return e, err
	}
	e.Uncorrected, err = count(nvml.MEMORY_ERROR_TYPE_UNCORRECTED)
	return e, err
}

func (l *Library) link(d nvml.Device) (k Link, err error) {
	for _, c := range []struct {
		to       *int
		function string
		call     func() (int, nvml.Return)
	}{
		{&k.Generation, "nvmlDeviceGetCurrPcieLinkGeneration", d.GetCurrPcieLinkGeneration},
		{&k.Width, "nvmlDeviceGetCurrPcieLinkWidth", d.GetCurrPcieLinkWidth},
		{&k.MaxGeneration, "nvmlDeviceGetMaxPcieLinkGeneration", d.GetMaxPcieLinkGeneration},
		{&k.MaxWidth, "nvmlDeviceGetMaxPcieLinkWidth", d.GetMaxPcieLinkWidth},
	} {
		if *c.to, err = l.query(c.function, c.call); err != nil {
			return k, err
		}
	}
	return k, nil
}

func (l *Library) processes(d nvml.Device) ([]Process, error) {
	// go-nvml calls the newest of this function's three versions that the library has. R510 added v3.
	list, err := l.query("nvmlDeviceGetComputeRunningProcesses_v3", d.GetComputeRunningProcesses)
	if err != nil {
		return nil, err
	}
	found := []Process{}
	for _, p := range list {
		memory := int64(-1)
		if p.UsedGpuMemory != 1<<64-1 { // NVML_VALUE_NOT_AVAILABLE
			memory = int64(p.UsedGpuMemory)
		}
		found = append(found, Process{PID: int(p.Pid), Memory: memory})
	}
	return found, nil
}
