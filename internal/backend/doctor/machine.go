package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/nvml"
	"github.com/gofsdp/gofsdp/internal/base/cgroup"
	"github.com/gofsdp/gofsdp/internal/base/nvlibs"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Machine describes a machine's hardware, limits and libraries. A value that could not be read holds the reason.
type Machine struct {
	Build     record.Build               `json:"build"`
	Host      record.Host                `json:"host"`
	Processor Processor                  `json:"processor"`
	CPUQuota  float64                    `json:"cpu_quota,omitempty"` // of the cgroup, in cores; 0 if there is none
	Container []string                   `json:"container"`           // detected container environments, such as "docker" or "kubernetes"
	Memory    record.Value[Memory]       `json:"memory"`
	Shm       record.Value[Space]        `json:"dev_shm"`
	Locked    record.Value[Limit]        `json:"locked_memory"` // RLIMIT_MEMLOCK, in bytes
	OpenFiles record.Value[Limit]        `json:"open_files"`
	GPU       cuda.Report                `json:"gpu"`
	NVML      nvml.Report                `json:"nvml"`
	Kernel    record.Value[KernelDriver] `json:"kernel_driver"` // the NVIDIA kernel module
	Network   Network                    `json:"network"`
	Settings  []Setting                  `json:"settings"`
}

// Processor describes which CPU kernels this machine can run. Find leaves it empty for the caller to fill in.
type Processor struct {
	ISA    string `json:"isa"`              // the best instruction set that the CPU kernels can use here
	Remedy string `json:"remedy,omitempty"` // how to get faster CPU kernels, if possible
}

// Memory describes host memory, in bytes.
type Memory struct {
	Total     int64     `json:"total"`
	Available int64     `json:"available"` // MemAvailable: the kernel's estimate of what is usable without swapping
	Limit     int64     `json:"limit"`     // cgroup memory limit; 0 if there is none or it cannot be read
	Huge      HugePages `json:"huge_pages"`
}

// HugePages describes the reserved huge pages and the transparent huge page mode.
type HugePages struct {
	Size        int64  `json:"size"` // bytes per huge page
	Total       int64  `json:"total"`
	Free        int64  `json:"free"`
	Transparent string `json:"transparent"` // always, madvise or never; empty if unknown
}

// Space is a file system's size and free space, in bytes.
type Space struct {
	Size int64 `json:"size"`
	Free int64 `json:"free"`
}

// Limit is a soft and a hard resource limit, as in getrlimit(2).
type Limit struct {
	Soft int64 `json:"soft"`
	Hard int64 `json:"hard"`
}

// Unlimited is the value of Limit.Soft or Limit.Hard for RLIM_INFINITY.
const Unlimited = -1

// KernelDriver describes the NVIDIA kernel module, which a container shares with its host.
type KernelDriver struct {
	Release string   `json:"release"` // driver version, such as "535.161.08"
	Devices []string `json:"devices"` // GPU device files visible to this process
}

// Sources selects the file system and environment to inspect. The zero value inspects this machine.
type Sources struct {
	// Root is prepended to every absolute path, to inspect an image that is unpacked in a directory.
	Root string
	// Environ is the environment as "KEY=value" strings. If nil, os.Environ is used.
	Environ []string

	// space returns the size and free space of the file system at path. If nil, statfs is used.
	space func(path string) (Space, error)
	// fiInfoTimeout limits how long fi_info may run. Zero means 20 seconds.
	fiInfoTimeout time.Duration
}

// Find describes the machine, except for Machine.Processor. It takes at most seconds and never fails.
func (s Sources) Find() Machine {
	m := Machine{
		Build:     record.ThisBuild(),
		Host:      record.ThisHost(),
		CPUQuota:  cgroup.CPUs(s.Root),
		Container: s.container(),
		Memory:    record.ValueOf(s.memory()),
		Shm:       record.ValueOf(s.shm()),
		Locked:    record.ValueOf(s.limit("Max locked memory")),
		OpenFiles: record.ValueOf(s.limit("Max open files")),
		GPU:       cuda.Sources{Root: s.Root, Env: s.env}.Find(),
		NVML:      s.nvml(),
		Kernel:    record.ValueOf(s.kernelDriver()),
		Settings:  s.settings(),
	}
	m.Network = s.network(m.Settings)
	return m
}

// nvml queries NVML for the current status of all GPUs.
func (s Sources) nvml() (r nvml.Report) {
	l, err := nvml.Open(nvml.Sources{Root: s.Root, Env: s.env})
	if err != nil {
		return nvml.Report{Problem: err.Error(), Release: record.Unknown[string](err.Error())}
	}
	r = l.Report()
	if err := l.Close(); err != nil && r.Problem == "" {
		r.Problem = err.Error()
	}
	return r
}

// env is like os.Getenv, but reads s.Environ if that is set.
func (s Sources) env(name string) string {
	value := ""
	for _, v := range s.environ() { // the last duplicate wins, as in os/exec
		if key, text, ok := strings.Cut(v, "="); ok && key == name {
			value = text
		}
	}
	return value
}

func (s Sources) environ() []string {
	if s.Environ != nil {
		return s.Environ
	}
	return os.Environ()
}

// read returns the contents of a file under s.Root. Errors name the path without the root.
func (s Sources) read(path string) (string, error) {
	text, err := os.ReadFile(s.Root + path)
	return string(text), withPath(path, err)
}

// withPath replaces the path in an fs.PathError, so that messages do not include Sources.Root.
func withPath(path string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("%s: %w", path, pathErr.Err)
	}
	return err
}

// line returns a file's contents without surrounding white space, or "" if it cannot be read.
func (s Sources) line(path string) string {
	text, _ := s.read(path)
	return strings.TrimSpace(text)
}

// glob returns the paths under s.Root that match pattern, without the root prefix.
func (s Sources) glob(pattern string) (list []string) {
	found, _ := filepath.Glob(s.Root + pattern) // Glob fails only on a malformed pattern
	for _, path := range found {
		list = append(list, strings.TrimPrefix(path, s.Root))
	}
	return list
}

// container returns the container environments detected from marker files and environment variables.
func (s Sources) container() []string {
	markers := []string{}
	for _, c := range []struct {
		marker  string
		present bool
	}{
		{"docker", len(s.glob("/.dockerenv")) > 0},
		{"podman", len(s.glob("/run/.containerenv")) > 0},
		{"kubernetes", s.env("KUBERNETES_SERVICE_HOST") != ""},
	} {
		if c.present {
			markers = append(markers, c.marker)
		}
	}
	if kind := s.env("DLC_CONTAINER_TYPE"); kind != "" {
		markers = append(markers, "AWS deep learning container for "+kind)
	}
	return markers
}

func (s Sources) memory() (m Memory, err error) {
	if m, known := sysctlMemory(); known && s.Root == "" {
		return m, nil
	}
	text, err := s.read("/proc/meminfo")
	if err != nil {
		return m, err
	}
	into := map[string]*int64{
		"MemTotal": &m.Total, "MemAvailable": &m.Available, "Hugepagesize": &m.Huge.Size,
		"HugePages_Total": &m.Huge.Total, "HugePages_Free": &m.Huge.Free,
	}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(line, ":")
		if at := into[key]; at != nil {
			value, kib := strings.CutSuffix(strings.TrimSpace(value), " kB")
			n, err := strconv.ParseInt(value, 10, 64)
			if err != nil {
				return m, fmt.Errorf("/proc/meminfo: invalid number in %q", strings.TrimSpace(line))
			}
			if kib {
				n <<= 10
			}
			*at = n
		}
	}
	if m.Total == 0 {
		return m, errors.New("/proc/meminfo has no memory totals")
	}
	if limit := cgroup.Memory(s.Root); limit < m.Total {
		m.Limit = limit
	}
	// The file reads like "always [madvise] never", with the active mode in brackets.
	_, chosen, _ := strings.Cut(s.line("/sys/kernel/mm/transparent_hugepage/enabled"), "[")
	m.Huge.Transparent, _, _ = strings.Cut(chosen, "]")
	return m, nil
}

func (s Sources) shm() (Space, error) {
	const path = "/dev/shm"
	if info, err := os.Stat(s.Root + path); err != nil {
		return Space{}, withPath(path, err)
	} else if !info.IsDir() {
		return Space{}, fmt.Errorf("%s is not a directory", path)
	}
	if s.space != nil {
		return s.space(path)
	}
	var f unix.Statfs_t
	if err := unix.Statfs(s.Root+path, &f); err != nil {
		return Space{}, fmt.Errorf("statfs %s: %w", path, err)
	}
	block := int64(f.Bsize)
	return Space{Size: int64(f.Blocks) * block, Free: int64(f.Bavail) * block}, nil
}

// limit parses the named line of /proc/self/limits: name, soft limit, hard limit and unit. The Go runtime has already
// raised the soft limit on open files, as it does in every process of a run.
func (s Sources) limit(name string) (Limit, error) {
	const path = "/proc/self/limits"
	text, err := s.read(path)
	if err != nil {
		return Limit{}, err
	}
	for line := range strings.Lines(text) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok {
			continue
		}
		var l Limit
		fields := strings.Fields(rest)
		for i, at := range []*int64{&l.Soft, &l.Hard} {
			if i >= len(fields) {
				return l, fmt.Errorf("%s: expected two numbers in %q", path, strings.TrimSpace(line))
			}
			*at = Unlimited
			if fields[i] == "unlimited" {
				continue
			}
			if *at, err = strconv.ParseInt(fields[i], 10, 64); err != nil {
				return l, fmt.Errorf("%s: %q is not a number", path, fields[i])
			}
		}
		return l, nil
	}
	return Limit{}, fmt.Errorf("%s has no %q", path, name)
}

// kernelDriver reads the driver's release and lists its device files.
func (s Sources) kernelDriver() (k KernelDriver, err error) {
	text, err := s.read(nvlibs.DriverVersionFile)
	if err != nil {
		return k, err
	}
	k.Devices = append([]string{}, s.glob("/dev/nvidia[0-9]*")...)
	if k.Release = nvlibs.ParseRelease(text); k.Release == "" {
		return k, fmt.Errorf("%s contains no driver version", nvlibs.DriverVersionFile)
	}
	return k, nil
}
