package doctor

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// inlineRemedy puts Remedy on one line, and keeps its lines for the text report. The checks write one line per
// problem, and list alternatives with text.Remedies.
func (c *Check) inlineRemedy() {
	if !strings.Contains(c.Remedy, "\n") {
		return
	}
	c.remedyLines = c.Remedy
	c.Remedy = strings.ReplaceAll(text.InlineRemedies(c.Remedy), "\n", "; ")
}

func (r *Report) inKubernetes() bool { return slices.Contains(r.Container, "kubernetes") }

// inDocker includes Podman, which takes the same flags.
func (r *Report) inDocker() bool {
	return slices.Contains(r.Container, "docker") || slices.Contains(r.Container, "podman")
}

// containerRemedies returns the remedy for the detected container environment. If none was detected, as in an
// unpacked image, it returns both.
func (r *Report) containerRemedies(docker, kubernetes string) []string {
	switch {
	case r.inKubernetes(): // first, because a pod may also have Docker's marker
		return []string{kubernetes}
	case r.inDocker():
		return []string{docker}
	}
	return []string{docker, kubernetes}
}

// limitRemedies returns the ways to raise a resource limit. A container cannot raise its own hard limit, so there
// the ulimit command is left out unless the hard limit suffices.
func (r *Report) limitRemedies(hardLimitSuffices bool, ulimit, docker, systemd string) string {
	remedies := r.containerRemedies("use docker run --ulimit "+docker, "set "+systemd+" for the Kubernetes container runtime")
	if hardLimitSuffices || !r.inKubernetes() && !r.inDocker() {
		remedies = slices.Insert(remedies, 0, "use ulimit "+ulimit)
	}
	return text.Remedies(remedies...)
}

func (r *Report) shmRemedies() string {
	remedies := r.containerRemedies("use docker run --shm-size=8g", "in Kubernetes mount an emptyDir with medium Memory at /dev/shm")
	if _, mounted := r.Shm.Get(); mounted && len(r.Container) == 0 {
		remedies = slices.Insert(remedies, 0, "outside a container, run as root: mount -o remount,size=8G /dev/shm")
	}
	return text.Remedies(remedies...)
}

// gpuCountRemedy is for a machine with fewer usable GPUs than the run needs.
func (r *Report) gpuCountRemedy(usable int) string {
	var remedies []string
	if usable > 0 {
		remedies = append(remedies, "use fewer ranks per node")
	}
	if usable < len(r.GPU.Devices) {
		remedies = append(remedies, "fix the problems listed for each device")
	}
	if len(r.Container) > 0 {
		remedies = append(remedies, "give the container more GPUs")
	} else {
		remedies = append(remedies, "use a machine with more GPUs")
	}
	if r.setting("CUDA_VISIBLE_DEVICES") != "" {
		remedies = append(remedies, "check CUDA_VISIBLE_DEVICES")
	}
	return "each rank needs its own GPU" + text.Remedies(remedies...)
}

// installAdvice matches the errors of cuda and nccl for a missing or outdated library, which end in
// "install ..., or ...".
var installAdvice = lazyregexp.New(`^(.*)[;:] (install [^;]*, or [^;]*)$`)

// listInstallAdvice gives each alternative of such an error its own line. It returns other text unchanged.
func listInstallAdvice(problem string) string {
	match := installAdvice.FindStringSubmatch(problem)
	if match == nil {
		return problem
	}
	return match[1] + text.Remedies(strings.Split(match[2], ", or ")...)
}
