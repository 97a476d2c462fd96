package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/base/nvlibs"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Format is the version of the Report JSON format.
const Format = 1

// Needs lists what a training run requires of the machine. The zero value has no requirements.
type Needs struct {
	By        string `json:"by,omitempty"`         // source of the requirements, for messages: "run.yaml" or "--gpus"
	Ranks     int    `json:"ranks,omitempty"`      // training processes on this machine
	GPUs      int    `json:"gpus,omitempty"`       // GPUs required, one per rank; 0 for a CPU run
	GPUMemory int64  `json:"gpu_memory,omitempty"` // bytes of GPU memory per rank; 0 if unknown
	Simulated int    `json:"simulated,omitempty"`  // number of simulated GPUs
	EFA       bool   `json:"efa,omitempty"`        // whether traffic between nodes must use EFA
	Memory    int64  `json:"memory,omitempty"`     // bytes of host memory for all ranks together; 0 if unknown
	Processor string `json:"processor,omitempty"`  // why the CPU cannot run the job; empty if it can
}

// Report holds a machine's description and the results of checking it against a run's Needs.
type Report struct {
	Format int `json:"format"`
	Machine
	Needs  Needs   `json:"needs"`
	Checks []Check `json:"checks"`
	// Ready lists the usable device kinds: always "cpu", and "cuda" if a GPU is usable. GPUs is the number of GPUs that
	// one run can use together.
	Ready []string `json:"ready"`
	GPUs  int      `json:"gpus_ready"`
	// Met reports whether all Needs are satisfied, that is, no check blocks the run.
	Met bool `json:"met"`
}

// Verdict is the result of one check.
type Verdict string

// The possible results of a check.
const (
	OK      Verdict = "ok"
	Missing Verdict = "missing" // absent, or less than the run needs
	Remedy  Verdict = "remedy"  // present, but the user should change something
)

// Check is one line of the report: what was checked, what was found and how to fix it.
type Check struct {
	Group   string  `json:"group"`
	Name    string  `json:"name"`
	Verdict Verdict `json:"verdict"`
	Found   string  `json:"found"`
	Remedy  string  `json:"remedy,omitempty"` // the problem and its fix, on one line; empty if no action is needed
	Blocks  bool    `json:"blocks"`           // whether this finding prevents the requested run

	remedyLines string // Remedy with the line breaks of the text report; empty if it has none
}

// Check compares the machine with a run's requirements.
func (m Machine) Check(n Needs) Report {
	r := Report{Format: Format, Machine: m, Needs: n, Ready: []string{"cpu"}, GPUs: m.UsableGPUs()}
	if r.GPUs > 0 {
		r.Ready = append(r.Ready, "cuda")
	}
	r.checkMachine()
	r.checkLimits()
	r.checkGPUs()
	r.checkNetwork()
	r.checkSettings()
	for i := range r.Checks {
		r.Checks[i].inlineRemedy()
	}
	r.Met = r.Problem() == nil
	return r
}

// Problem returns an error that lists every check that blocks the requested run, or nil if none does.
func (r Report) Problem() error {
	var errs []error
	for _, c := range r.Checks {
		if c.Blocks {
			errs = append(errs, fmt.Errorf("%s %s: %s", c.Group, c.Name, strings.Join(nonEmpty(c.Found, c.Remedy), "; ")))
		}
	}
	return errors.Join(errs...)
}

func nonEmpty(all ...string) (list []string) {
	for _, s := range all {
		if s != "" {
			list = append(list, s)
		}
	}
	return list
}

// UsableGPUs returns how many GPUs one run can use together: none without cuBLAS, and at most one without NCCL.
func (m Machine) UsableGPUs() (n int) {
	if !usableLibrary(m.GPU.BLAS) {
		return 0
	}
	for _, d := range m.GPU.Devices[:distinctGPUs(m.GPU.Devices)] {
		if d.Problem == "" {
			n++
		}
	}
	if !usableLibrary(m.GPU.NCCL) {
		n = min(n, 1)
	}
	return n
}

// distinctGPUs returns how many devices precede the first that is a further MIG instance of a GPU. Ranks take
// the devices in order, and NCCL cannot join two instances.
func distinctGPUs(devices []cuda.Properties) int {
	for i, d := range devices {
		if d.PCI != "" && slices.ContainsFunc(devices[:i], func(e cuda.Properties) bool { return e.PCI == d.PCI }) {
			return i
		}
	}
	return len(devices)
}

// usableLibrary reports whether a library was found and has no problem.
func usableLibrary(l cuda.Library) bool { return l.Path != "" && l.Problem == "" }

// multiGPU reports whether the run needs several local GPUs or, if no requirements were given, several are usable.
func (r *Report) multiGPU() bool {
	return r.Needs.GPUs > 1 || r.Needs.By == "" && r.GPUs > 1
}

func (r *Report) add(group, name string, v Verdict, found, remedy string) *Check {
	r.Checks = append(r.Checks, Check{Group: group, Name: name, Verdict: v, Found: found, Remedy: remedy})
	return &r.Checks[len(r.Checks)-1]
}

// checkMachine adds the checks that apply to every run: build, operating system, CPU and memory.
func (r *Report) checkMachine() {
	const group = "machine"
	build := r.Build.Version.String()
	if _, known := r.Build.Version.Get(); !known {
		build = "unknown version"
	}
	if commit, known := r.Build.Commit.Get(); known {
		build += ", commit " + commit[:min(len(commit), 12)]
	}
	r.add(group, "gofsdp", OK, fmt.Sprintf("%s, %s, %s", build, r.Build.Go, r.Host.Platform), "")

	system := fmt.Sprintf("%s, kernel %s", orUnknown(r.Host.OS), orUnknown(r.Host.Kernel))
	if len(r.Container) > 0 {
		system += ", in a container (" + strings.Join(r.Container, ", ") + ")"
	}
	r.add(group, "system", OK, system, "")

	cores := fmt.Sprintf("%d CPUs for this process", r.Host.CPUs)
	if n, known := r.Host.Cores.Get(); known {
		cores = fmt.Sprintf("%d cores, ", n) + cores
	}
	if r.CPUQuota > 0 {
		cores += fmt.Sprintf(", cgroup quota %.3g", r.CPUQuota)
	}
	c := r.add(group, "processor", OK, fmt.Sprintf("%s, %s, kernels: %s", orUnknown(r.Host.CPU), cores, r.Processor.ISA), "")
	switch {
	case r.Needs.Processor != "":
		c.Verdict = Missing
		c.Remedy = r.Needs.Processor
		c.Blocks = true
	case r.Processor.Remedy != "":
		c.Verdict, c.Remedy = Remedy, r.Processor.Remedy
	}
	r.checkMemory(group)
}

func (r *Report) checkMemory(group string) {
	m, known := r.Memory.Get()
	if !known {
		r.add(group, "memory", Missing, "unknown: "+r.Memory.Reason(), "")
		return
	}
	limit := m.Total
	found := fmt.Sprintf("%s, %s available", text.Bytes(m.Total), text.Bytes(m.Available))
	if m.Limit > 0 {
		limit = m.Limit
		found += fmt.Sprintf(", cgroup limit %s", text.Bytes(m.Limit))
	}
	c := r.add(group, "memory", OK, found, "")
	switch {
	case r.Needs.Memory > limit:
		c.Verdict, c.Blocks = Missing, true
		c.Remedy = fmt.Sprintf("%s needs %s; run gofsdp plan --verbose for a breakdown", r.Needs.By, text.Bytes(r.Needs.Memory))
	case r.Needs.Memory > m.Available:
		c.Verdict = Remedy
		c.Remedy = fmt.Sprintf("%s needs %s; stop other programs to free memory", r.Needs.By, text.Bytes(r.Needs.Memory))
	}

	huge := "none reserved"
	if m.Huge.Total > 0 {
		huge = fmt.Sprintf("%d of %s reserved, %d free", m.Huge.Total, text.Bytes(m.Huge.Size), m.Huge.Free)
	}
	if t := m.Huge.Transparent; t != "" {
		huge += "; transparent huge pages: " + t
	}
	c = r.add(group, "huge pages", OK, huge, "")
	if m.Huge.Transparent == "never" {
		c.Verdict = Remedy
		c.Remedy = "CPU training is slower without transparent huge pages; as root on the host, run: echo madvise > /sys/kernel/mm/transparent_hugepage/enabled"
	}
}

const (
	// minShmBytes is enough /dev/shm for NCCL's buffers on any node. Each channel and direction takes 9.2 MiB (NCCL's
	// src/transport/shm.cc), so Docker's default of 64 MiB is too small for four GPUs.
	minShmBytes = 1 << 30
	shmUse      = "NCCL uses up to 9.2 MiB of /dev/shm per channel and direction"
	// minOpenFiles is enough file descriptors for a run's sockets, shared memory and weight files.
	minOpenFiles = 4096
)

// checkLimits checks the container and user limits that are often too low: /dev/shm, locked memory and open files.
func (r *Report) checkLimits() {
	const group = "limits"
	if shm, known := r.Shm.Get(); !known {
		c := r.add(group, "/dev/shm", Missing, "unknown: "+r.Shm.Reason(), "")
		if r.multiGPU() {
			c.Remedy = shmUse + r.shmRemedies()
		}
	} else {
		c := r.add(group, "/dev/shm", OK, fmt.Sprintf("%s, %s free", text.Bytes(shm.Size), text.Bytes(shm.Free)), "")
		if need := r.shmNeed(); shm.Free < need {
			c.Verdict, c.Blocks = Missing, true
			c.Remedy = fmt.Sprintf("NCCL needs at least %s for %d GPUs", text.Bytes(need), r.Needs.GPUs) + r.shmRemedies()
		} else if r.multiGPU() && shm.Free < minShmBytes {
			c.Verdict, c.Remedy = Remedy, shmUse+r.shmRemedies()
		}
	}

	locked := r.limit(group, "locked memory", r.Locked, text.Bytes)
	if l, known := r.Locked.Get(); known && l.Soft != Unlimited && r.hasEFA() {
		locked.Verdict = Remedy
		locked.Remedy = "EFA needs locked memory" + r.limitRemedies(l.Hard == Unlimited, "-l unlimited", "memlock=-1", "LimitMEMLOCK=infinity")
	}
	files := r.limit(group, "open files", r.OpenFiles, func(n int64) string { return fmt.Sprint(n) })
	if l, known := r.OpenFiles.Get(); known && l.Soft != Unlimited && l.Soft < minOpenFiles {
		files.Verdict = Remedy
		n := fmt.Sprint(minOpenFiles)
		files.Remedy = "sockets and weight files may need " + n + " descriptors" +
			r.limitRemedies(l.Hard == Unlimited || l.Hard >= minOpenFiles, "-n "+n, "nofile="+n, "LimitNOFILE="+n)
	}
}

// shmNeed returns the bytes of /dev/shm without which the run cannot start.
func (r *Report) shmNeed() int64 {
	if r.Needs.GPUs < 2 {
		return 0
	}
	return nvlibs.ShmBytes(r.GPU.NCCL.Version, r.Needs.GPUs, func(name string) string {
		for _, s := range r.Settings {
			if s.Name == name && s.From == fromEnvironment { // a rank's defaults override nccl.conf
				return s.Value
			}
		}
		return ""
	})
}

func (r *Report) limit(group, name string, v record.Value[Limit], format func(int64) string) *Check {
	l, known := v.Get()
	if !known {
		return r.add(group, name, Missing, "unknown: "+v.Reason(), "")
	}
	describe := func(n int64) string {
		if n == Unlimited {
			return "unlimited"
		}
		return format(n)
	}
	found := describe(l.Soft)
	if l.Hard != l.Soft {
		found += ", hard limit " + describe(l.Hard)
	}
	return r.add(group, name, OK, found, "")
}

// orUnknown returns v's value, or "unknown" without the reason.
func orUnknown(v record.Value[string]) string {
	if s, known := v.Get(); known {
		return s
	}
	return "unknown"
}
