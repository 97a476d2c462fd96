package backend

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/diskspace"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/nvlibs"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/nccl"
)

// GPUs are a machine's GPUs and the libraries that drive them: NVIDIA's or the
// simulator's.
type GPUs struct {
	onRefusedGraph func(error)

	Kind   string // CUDA or Sim
	Report cuda.Report
	Open   func(cuda.Options) (device.Device, error) // nil without a usable driver
	NCCL   func() (*nccl.Library, error)

	costlyGraphs bool              // see graphsAreCostly
	profile      *hardware.Profile // of GPUs that need not be present
	links        sync.Map          // NVML's hardware.Interconnect, by the number of GPUs
}

// Slot is a process's position among the ranks that see the same GPUs.
type Slot struct {
	Ranks   int
	Ordinal int // -1 for a process that is not a rank
	Node    int
	Host    string // the node's address
}

// nvidia loads NVIDIA's driver and, if that exists, looks for the other libraries.
func nvidia() *GPUs {
	g := &GPUs{Kind: CUDA, NCCL: sync.OnceValues(func() (*nccl.Library, error) { return nccl.Open(cuda.Sources{}) })}
	driver, err := cuda.Open(cuda.Sources{})
	switch {
	case err == nil:
		g.findLibraries()
		g.costlyGraphs = graphsAreCostly(g.Report.Driver.Version, nvlibs.KernelRelease())
		g.Open = func(o cuda.Options) (device.Device, error) { return cuda.New(driver, o) }
	case errors.Is(err, cuda.ErrNoLibrary):
		g.Report = cuda.Report{State: cuda.NoLibrary, Problem: err.Error()}
	case errors.Is(err, cuda.ErrNoDevice):
		g.Report = cuda.Report{State: cuda.NoDevice, Problem: err.Error()}
	default:
		g.findLibraries()
	}
	return g
}

// graphsAreCostly reports whether the driver takes 64 KB of GPU memory for each kernel in a CUDA graph, as those
// before CUDA 12.4 and R550 do (PyTorch's manual, "CUDAGraph Trees"). That is 1.6 GiB for 7B LoRA, which the memory
// plan does not include, and row buckets are captured as they occur, so memory could run out in any step.
func graphsAreCostly(cudaVersion, kernelRelease string) bool {
	var major, minor int
	_, err := fmt.Sscanf(cudaVersion, "%d.%d", &major, &minor)
	return err == nil && major*100+minor < 1204 || nvlibs.ReleaseBefore(kernelRelease, 550)
}

// findLibraries fills in the report.
func (g *GPUs) findLibraries() {
	g.Report = cuda.Sources{}.Find()
	CheckNCCL(&g.Report, cuda.Sources{})
}

// CheckNCCL adds NCCL's missing symbols to a report.
func CheckNCCL(r *cuda.Report, s cuda.Sources) {
	if r.NCCL.Path == "" || r.NCCL.Problem != "" {
		return // the report already has the reason
	}
	if _, err := nccl.Open(s); err != nil {
		r.NCCL.Problem = err.Error()
	}
}

// Find probes the GPUs that a value of scaling.device may use. It returns nil for CPU.
func Find(kind string, slot Slot) (*GPUs, error) {
	switch kind {
	case CPU:
		return nil, nil
	case Sim:
		g, err := simulated(slot)
		return g, exit.User(err)
	}
	return nvidia(), nil
}

// Problem returns why a rank cannot use GPU number local, with the fix, or "".
// NCCL is required if the run has several ranks.
func (g *GPUs) Problem(local, ranks int, several bool) string {
	r := g.Report
	switch {
	case r.State != cuda.Ready:
		return r.Problem
	case local >= len(r.Devices):
		return fmt.Sprintf("%s for %s; lower scaling.num_workers or check CUDA_VISIBLE_DEVICES",
			text.Count(len(r.Devices), "GPU"), text.Count(ranks, "rank"))
	case r.Devices[local].Problem != "":
		return r.Devices[local].Problem
	case r.BLAS.Problem != "":
		return "GEMMs need cuBLAS: " + exit.Plain(r.BLAS.Problem)
	case several && g.sharedGPU(local) != "":
		return g.sharedGPU(local)
	case several:
		if _, err := g.NCCL(); err != nil {
			return err.Error()
		}
	}
	return ""
}

// sharedGPU returns why the devices up to number last cannot all join a communicator, with the fix, or "".
// NCCL rejects two ranks at one PCI address (initTransportsRank in its init.cc).
func (g *GPUs) sharedGPU(last int) string {
	first := map[string]int{}
	for i, d := range g.Report.Devices[:last+1] {
		if earlier, seen := first[d.PCI]; seen && d.PCI != "" {
			return fmt.Sprintf("devices %d and %d are MIG instances of the GPU at %s, and NCCL allows one rank per GPU; "+
				"use --ranks %d, or turn MIG off with nvidia-smi -mig 0", earlier, i, d.PCI, i)
		}
		first[d.PCI] = i
	}
	return ""
}

// Describe returns the facts about GPU number local that ranks compare. g may be nil.
func (g *GPUs) Describe(local, ranks int, several bool) GPU {
	if g == nil {
		return GPU{}
	}
	r := g.Report
	if why := g.Problem(local, ranks, several); why != "" {
		return GPU{Lacks: why, Broken: r.State == cuda.Ready || r.State == cuda.Unusable}
	}
	p := r.Devices[local]
	own := GPU{Name: p.Name, Capability: p.Capability(), Driver: DriverName(r), CostlyGraphs: g.costlyGraphs}
	if several {
		own.NCCL = fmt.Sprintf("%s (%s)", r.NCCL.Version, r.NCCL.Path)
		own.SmallShm = g.checkShm(ranks)
	}
	return own
}

// checkShm returns why /dev/shm is too small for NCCL with that many ranks on this machine, with the fix, or "".
func (g *GPUs) checkShm(ranks int) string {
	need := nvlibs.ShmBytes(g.Report.NCCL.Version, ranks, os.Getenv)
	free, err := diskspace.Free("/dev/shm")
	if g.Kind != CUDA || err != nil || free >= need {
		return ""
	}
	remedy := "start the container with docker run --shm-size=8g, or enlarge or empty /dev/shm"
	if os.Getenv("KUBERNETES_SERVICE_HOST") != "" {
		remedy = "mount an emptyDir with medium Memory at /dev/shm"
	}
	return fmt.Sprintf("/dev/shm has %s free, but NCCL needs at least %s for %s; %s",
		text.Bytes(free), text.Bytes(need), text.Count(ranks, "GPU"), remedy)
}

// DriverName names a driver by its release, or else by the CUDA that it offers.
func DriverName(r cuda.Report) string {
	if r.Driver.Release != "" {
		return r.Driver.Release
	}
	return "of CUDA " + r.Driver.Version
}

// urgentStreams get high priority, because other ranks wait for them.
var urgentStreams = []string{"gather", "reduce"}

// Device opens GPU number local.
func (g *GPUs) Device(s config.Scaling, local int) (device.Device, error) {
	graphs := s.Graphs == "on" || s.Graphs != "off" && !g.costlyGraphs
	o := cuda.Options{Ordinal: local, Urgent: urgentStreams, Graphs: graphs}
	if s.Graphs != "on" {
		o.OnRefusedGraph = g.onRefusedGraph
	}
	dev, err := g.Open(o)
	if e := (*cuda.Error)(nil); err != nil && !errors.As(err, &e) {
		return nil, exit.User(err) // not a driver failure: the options are at fault
	}
	return dev, err
}

// Record describes the GPUs for run.json. g may be nil.
func (g *GPUs) Record() record.Value[record.GPUs] {
	if g == nil {
		return record.Unknown[record.GPUs]("the run uses the CPU")
	}
	r := g.Report
	if len(r.Devices) == 0 {
		return record.Unknown[record.GPUs](exit.Plain(r.Problem))
	}
	all := record.GPUs{
		Driver: fileOf(r.Driver),
		CUDA:   known(r.Driver.Version, "not reported by the driver"),
		BLASLt: fileOf(r.BLASLt),
		BLAS:   fileOf(r.BLAS),
		NCCL:   fileOf(r.NCCL),
	}
	all.Driver.Version = known(r.Driver.Release, "not in the driver's file name")
	for _, p := range r.Devices {
		all.Devices = append(all.Devices, record.GPU{
			Name: p.Name, UUID: p.UUID, PCI: p.PCI, Capability: p.Capability(), SMs: p.SMs, Memory: p.Memory,
		})
	}
	return record.Known(all)
}

func fileOf(l cuda.Library) record.LibraryFile {
	why := exit.Plain(l.Problem)
	if why == "" {
		why = "not reported by the library"
	}
	return record.LibraryFile{Path: known(l.Path, why), Version: known(l.Version, why)}
}

// known records an empty text as unknown.
func known(text, why string) record.Value[string] {
	if text == "" {
		return record.Unknown[string](why)
	}
	return record.Known(text)
}

// reservedVariable is the number of GPUs that a scheduler reserved for the agent.
const reservedVariable = "GOFSDP_RESERVED_GPUS"

// CheckReserved returns an error if the scheduler's GPU count differs from the
// visible devices: ranks would use another job's GPUs, or fall back to the CPU.
func (g *GPUs) CheckReserved() error {
	reserved, _ := strconv.Atoi(os.Getenv(reservedVariable))
	if g == nil || reserved == 0 || reserved == len(g.Report.Devices) {
		return nil
	}
	cause := cmp.Or(exit.Plain(g.Report.Problem), "CUDA_VISIBLE_DEVICES="+os.Getenv("CUDA_VISIBLE_DEVICES"))
	return exit.User(fmt.Errorf("the scheduler reserved %s but CUDA sees %d (%s); make the worker's num-gpus equal its GPU limit, or set scaling.device: cpu",
		text.Count(reserved, "GPU"), len(g.Report.Devices), cause))
}
