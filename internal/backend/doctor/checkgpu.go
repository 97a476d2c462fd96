package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/nvml"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

const gpuGroup = "GPU"

// checkGPUs checks the NVIDIA driver, the GPUs and the CUDA libraries. If there is no GPU and the run needs none, it
// reports that and suggests no fix.
func (r *Report) checkGPUs() {
	g := r.GPU
	required := r.Needs.GPUs > 0
	relevant := required || g.State == cuda.Ready || g.State == cuda.Unusable
	r.checkKernelDriver(relevant)

	found := describeLibrary(g.Driver)
	c := r.add(gpuGroup, "driver", OK, found, "")
	switch {
	case g.State == cuda.NoLibrary:
		c.Verdict = Missing
		c.Found = "none"
		c.Remedy = problemText(g.Problem)
		c.Blocks = required
	case g.State == cuda.Unusable && len(g.Devices) == 0:
		c.Verdict = Remedy
		c.Remedy = problemText(g.Problem)
		c.Blocks = required
	case g.State == cuda.NoDevice:
		c = r.add(gpuGroup, "devices", Missing, "none", problemText(g.Problem))
		c.Blocks = required
	}
	usable := 0
	for i, d := range g.Devices {
		detail := fmt.Sprintf("%s, compute capability %d.%d, %d SMs, %s, at %s", d.Name, d.Major, d.Minor, d.SMs, text.Bytes(d.Memory), d.PCI)
		c := r.add(gpuGroup, fmt.Sprintf("device %d", d.Ordinal), OK, detail, "")
		switch {
		case d.Problem != "":
			c.Verdict, c.Remedy = Remedy, problemText(d.Problem)
		case i >= distinctGPUs(g.Devices):
			c.Verdict = Remedy
			c.Remedy = fmt.Sprintf("ranks take the devices in order, and NCCL cannot join device %d, a further MIG instance of a GPU; "+
				"use fewer ranks, or turn MIG off with nvidia-smi -mig 0", distinctGPUs(g.Devices))
		case d.Memory < r.Needs.GPUMemory:
			c.Verdict = Missing
			c.Remedy = fmt.Sprintf("each rank of %s needs %s of GPU memory", r.Needs.By, text.Bytes(r.Needs.GPUMemory)) +
				text.Remedies("run gofsdp plan --verbose for a breakdown and for settings that fit", "use more ranks", "use larger GPUs")
		default:
			usable++
		}
		r.checkGPUStatus(d)
	}
	if len(g.Devices) > 0 && len(r.NVML.Devices) == 0 {
		r.add(gpuGroup, "NVML", Missing, "unavailable, so GPU status is unknown", problemText(r.NVML.Problem))
	}
	if g.State != cuda.NoLibrary && g.State != cuda.NoDevice && usable < r.Needs.GPUs && len(g.Devices) > 0 {
		c := r.add(gpuGroup, "devices", Missing, fmt.Sprintf("%d usable, but %s needs %d", usable, r.Needs.By, r.Needs.GPUs),
			r.gpuCountRemedy(usable))
		c.Blocks = true
	}
	for _, l := range []struct {
		name string
		cuda.Library
		needed bool
	}{{"cuBLASLt", g.BLASLt, required}, {"cuBLAS", g.BLAS, required}, {"NCCL", g.NCCL, r.Needs.GPUs > 1}} {
		c := r.add(gpuGroup, l.name, OK, describeLibrary(l.Library), "")
		switch {
		case usableLibrary(l.Library):
			continue
		case l.Path != "":
			c.Verdict = Remedy
			c.Remedy = problemText(l.Problem)
			c.Blocks = l.needed
			continue
		case l.Problem == "":
			c.Verdict, c.Found = Missing, "not checked, because this build cannot load it" // the driver check reports the cause
			continue
		}
		c.Verdict = Missing
		c.Found = "none"
		c.Blocks = l.needed
		if relevant {
			c.Remedy = problemText(l.Problem)
		}
	}
}

// checkGPUStatus reports a GPU's current NVML readings, such as clocks, throttling and ECC errors. It never blocks a
// run.
func (r *Report) checkGPUStatus(p cuda.Properties) {
	name := fmt.Sprintf("device %d now", p.Ordinal)
	d, known := r.NVML.Find(p.UUID)
	if !known {
		if len(r.NVML.Devices) > 0 {
			r.add(gpuGroup, name, Missing, "unknown: NVML does not list this GPU", problemText(r.NVML.Problem))
		}
		return
	}
	var found, unknown, warnings []string
	add := func(what string, known bool, reason, detail string) {
		if !known {
			unknown = append(unknown, what+" ("+reason+")")
		} else if detail != "" {
			found = append(found, detail)
		}
	}
	m, ok := d.Memory.Get()
	add("memory", ok, d.Memory.Reason(), fmt.Sprintf("%s of %s used", text.Bytes(m.Used), text.Bytes(m.Total)))
	c, ok := d.SMClock.Get()
	add("clock", ok, d.SMClock.Reason(), fmt.Sprintf("%d of %d MHz", c.Now, c.Max))
	w, ok := d.Power.Get()
	add("power", ok, d.Power.Reason(), fmt.Sprintf("%.0f of %.0f W", w.Now, w.Limit))
	t, ok := d.Temperature.Get()
	add("temperature", ok, d.Temperature.Reason(), fmt.Sprintf("%d °C", t))
	k, ok := d.Link.Get()
	add("PCIe", ok, d.Link.Reason(), fmt.Sprintf("PCIe %d ×%d of %d ×%d", k.Generation, k.Width, k.MaxGeneration, k.MaxWidth))
	if ok && k.Width < k.MaxWidth {
		warnings = append(warnings, fmt.Sprintf("only %d of %d PCIe lanes are connected, which slows host transfers; check the instance type or the slot", k.Width, k.MaxWidth))
	}
	throttled, ok := d.Slowed.Get()
	add("throttle reasons", ok, d.Slowed.Reason(), "")
	throttled = slices.DeleteFunc(slices.Clone(throttled), nvml.Harmless)
	if len(throttled) > 0 {
		warnings = append(warnings, "the GPU is throttled ("+strings.Join(throttled, ", ")+"), so benchmarks will be slow; see nvidia-smi -q -d PERFORMANCE")
	}
	e, ok := d.ECC.Get()
	add("ECC", ok, d.ECC.Reason(), "")
	switch {
	case e.Uncorrected > 0:
		warnings = append(warnings, fmt.Sprintf("%d uncorrectable ECC errors; drain the node and reset the GPU (nvidia-smi -r)", e.Uncorrected))
	case e.Corrected > 0:
		found = append(found, fmt.Sprintf("%d errors corrected by ECC", e.Corrected))
	}
	mig, ok := d.MIG.Get()
	add("MIG", ok, d.MIG.Reason(), "")
	if mig {
		warnings = append(warnings, "MIG is enabled, so a run gets only part of the GPU; disable it with nvidia-smi -mig 0")
	}
	others, ok := d.Processes.Get()
	add("processes", ok, d.Processes.Reason(), "")
	for _, o := range others {
		detail := fmt.Sprintf("process %d is using the GPU", o.PID)
		if o.Memory >= 0 {
			detail += " and holds " + text.Bytes(o.Memory)
		}
		warnings = append(warnings, detail+"; stop it to free compute and memory")
	}
	if len(unknown) > 0 {
		found = append(found, "unknown: "+strings.Join(unknown, ", "))
	}
	line := r.add(gpuGroup, name, OK, strings.Join(found, ", "), strings.Join(warnings, "\n"))
	if len(warnings) > 0 {
		line.Verdict = Remedy
	}
}

// checkKernelDriver checks the host's NVIDIA kernel driver, and that its device files are visible to this process.
func (r *Report) checkKernelDriver(relevant bool) {
	const name = "kernel's driver"
	k, known := r.Kernel.Get()
	switch {
	case !known && relevant:
		r.add(gpuGroup, name, Missing, "unknown: "+r.Kernel.Reason(), "")
	case !known:
		r.add(gpuGroup, name, Missing, "none", "")
	case len(k.Devices) == 0:
		remedies := r.containerRemedies("use docker run --gpus all", "request nvidia.com/gpu in Kubernetes")
		r.add(gpuGroup, name, Remedy, k.Release+", but no GPU device files", "the host has NVIDIA's driver, but the container has no GPUs"+text.Remedies(remedies...))
	default:
		r.add(gpuGroup, name, OK, k.Release+", device files "+strings.Join(k.Devices, ", "), "")
	}
}

// describeLibrary formats a library's version and path.
func describeLibrary(l cuda.Library) string {
	version := l.Version
	if l.Release != "" {
		version += " (release " + l.Release + ")"
	}
	if strings.HasPrefix(l.Name, "libcuda.") && version != "" {
		version = "CUDA " + version
	}
	return strings.Join(nonEmpty(version, l.Path), ", ")
}

// problemText strips prefixes such as "cuda: " from each line of an error message, and lists its remedies.
func problemText(problem string) string {
	lines := strings.Split(problem, "\n")
	for i, line := range lines {
		for _, prefix := range []string{"cuda: ", "nccl: ", "nvml: ", "no library: ", "no device: "} {
			line = strings.TrimPrefix(line, prefix)
		}
		lines[i] = listInstallAdvice(line)
	}
	return strings.Join(lines, "\n")
}
