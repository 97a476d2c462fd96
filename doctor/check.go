package doctor

import (
	"errors"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/text"
	"github.com/gofsdp/gofsdp/record"
)

// Format is the version of a Report's JSON.
const Format = 1

// Needs is what is asked of the machine. The zero value asks for nothing in particular.
type Needs struct {
	By        string `json:"by,omitempty"`         // who asks: "run.yaml", "--gpus"
	Ranks     int    `json:"ranks,omitempty"`      // processes of the run on this machine
	GPUs      int    `json:"gpus,omitempty"`       // of which each takes one; 0: they compute on the CPU
	GPUMemory int64  `json:"gpu_memory,omitempty"` // bytes of its GPU's that each rank takes; 0: not known
	Simulated int    `json:"simulated,omitempty"`  // GPUs that a simulator stands in for
	EFA       bool   `json:"efa,omitempty"`        // other nodes must be reached by it
	Memory    int64  `json:"memory,omitempty"`     // bytes of the host's that they take together; 0: not known
	Processor string `json:"processor,omitempty"`  // why the processor cannot do what is asked, if so
}

// Report is the machine, and how what was found compares with what is needed.
type Report struct {
	Format int `json:"format"`
	Machine
	Needs  Needs   `json:"needs"`
	Checks []Check `json:"checks"`
	// What can compute here, by the kind of device: "cpu" on every machine, "cuda" where there are GPUs, of which
	// so many can be used together.
	Ready []string `json:"ready"`
	GPUs  int      `json:"gpus_ready"`
	// Met says that nothing which is needed is missing.
	Met bool `json:"met"`
}

// Verdict is how a finding is.
type Verdict string

// The verdicts.
const (
	OK      Verdict = "ok"
	Missing Verdict = "missing" // it is not here, or not so much of it as is needed
	Remedy  Verdict = "remedy"  // it is here, and something is to be done
)

// Check is a line of the report.
type Check struct {
	Group   string  `json:"group"`
	Name    string  `json:"name"`
	Verdict Verdict `json:"verdict"`
	Found   string  `json:"found"`
	Remedy  string  `json:"remedy,omitempty"` // why and what to do; empty where there is no need
	Blocks  bool    `json:"blocks"`           // what is asked for cannot run so
}

// Check compares what was found with what is needed.
func (m Machine) Check(n Needs) Report {
	r := Report{Format: Format, Machine: m, Needs: n, Ready: []string{"cpu"}, GPUs: m.UsableGPUs()}
	if r.GPUs > 0 {
		r.Ready = append(r.Ready, "cuda")
	}
	r.machine()
	r.limits()
	r.gpus()
	r.network()
	r.settings()
	r.Met = r.Problem() == nil
	return r
}

// Problem is why what is asked for cannot run here, all reasons at once; nil where it can.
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

// UsableGPUs is how many GPUs can be used together: those of which each can, but one where there is nothing by which several talk.
func (m Machine) UsableGPUs() (n int) {
	if !works(m.GPU.BLAS) {
		return 0
	}
	for _, d := range m.GPU.Devices {
		if d.Problem == "" {
			n++
		}
	}
	if !works(m.GPU.NCCL) {
		n = min(n, 1)
	}
	return n
}

// works says whether a library is here and can be used.
func works(l cuda.Library) bool { return l.Path != "" && l.Problem == "" }

// severalGPUs says whether ranks on GPUs of this machine are to talk with each other.
func (r *Report) severalGPUs() bool {
	return r.Needs.GPUs > 1 || r.Needs.By == "" && r.GPUs > 1
}

func (r *Report) add(group, name string, v Verdict, found, remedy string) *Check {
	r.Checks = append(r.Checks, Check{Group: group, Name: name, Verdict: v, Found: found, Remedy: remedy})
	return &r.Checks[len(r.Checks)-1]
}

// machine judges what every run needs.
func (r *Report) machine() {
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
	c := r.add(group, "processor", OK, fmt.Sprintf("%s, %s, kernels: %s", orUnknown(r.Host.CPU), cores, r.Processor.ISA), "")
	switch {
	case r.Needs.Processor != "":
		c.Verdict, c.Remedy, c.Blocks = Missing, r.Needs.Processor, true
	case r.Processor.Remedy != "":
		c.Verdict, c.Remedy = Remedy, r.Processor.Remedy
	}
	r.memory(group)
}

func (r *Report) memory(group string) {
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
		c.Remedy = fmt.Sprintf("%s needs %s; run gofsdp plan for a breakdown", r.Needs.By, text.Bytes(r.Needs.Memory))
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
	// enoughShm is where NCCL's buffers for a node's GPUs fit surely: one for a channel and direction has 9.2 MiB
	// (its src/transport/shm.cc), and Docker's default of 64 MiB does not hold those of four GPUs.
	enoughShm = 1 << 30
	// enoughFiles is for connections, shared memory and files of weights.
	enoughFiles = 4096
)

// limits judges what a container's or a user's limits may be too low for.
func (r *Report) limits() {
	const group = "limits"
	if shm, known := r.Shm.Get(); !known {
		c := r.add(group, "/dev/shm", Missing, "unknown: "+r.Shm.Reason(), "")
		if r.severalGPUs() {
			c.Remedy = moreShm
		}
	} else {
		c := r.add(group, "/dev/shm", OK, fmt.Sprintf("%s, %s free", text.Bytes(shm.Size), text.Bytes(shm.Free)), "")
		if r.severalGPUs() && shm.Free < enoughShm {
			c.Verdict, c.Remedy = Remedy, moreShm
		}
	}

	locked := r.limit(group, "locked memory", r.Locked, text.Bytes)
	if l, known := r.Locked.Get(); known && l.Soft != Unlimited && r.efa() {
		locked.Verdict = Remedy
		locked.Remedy = "EFA needs locked memory; use ulimit -l unlimited, docker run --ulimit memlock=-1, or LimitMEMLOCK=infinity for the Kubernetes container runtime"
	}
	files := r.limit(group, "open files", r.OpenFiles, func(n int64) string { return fmt.Sprint(n) })
	if l, known := r.OpenFiles.Get(); known && l.Soft != Unlimited && l.Soft < enoughFiles {
		files.Verdict = Remedy
		files.Remedy = fmt.Sprintf("sockets and weight files may need %d descriptors; use ulimit -n %d, or docker run --ulimit nofile=%d", enoughFiles, enoughFiles, enoughFiles)
	}
}

const moreShm = "NCCL uses up to 9.2 MiB of /dev/shm per channel and direction; use docker run --shm-size=8g, or in Kubernetes mount an emptyDir with medium Memory at /dev/shm"

func (r *Report) limit(group, name string, v record.Value[Limit], write func(int64) string) *Check {
	l, known := v.Get()
	if !known {
		return r.add(group, name, Missing, "unknown: "+v.Reason(), "")
	}
	word := func(n int64) string {
		if n == Unlimited {
			return "unlimited"
		}
		return write(n)
	}
	found := word(l.Soft)
	if l.Hard != l.Soft {
		found += ", hard limit " + word(l.Hard)
	}
	return r.add(group, name, OK, found, "")
}

// orUnknown is a value's, in short where it is not known.
func orUnknown(v record.Value[string]) string {
	if s, known := v.Get(); known {
		return s
	}
	return "unknown"
}
