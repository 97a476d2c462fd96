package deploy

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// t4Instances have GPUs that gofsdp does not support. They are the cheapest that a GPU pod
// fits on, so an autoscaler would choose them.
var t4Instances = []string{"g4dn.xlarge", "g4dn.2xlarge", "g4dn.4xlarge", "g4dn.8xlarge", "g4dn.12xlarge", "g4dn.16xlarge", "g4dn.metal"}

// allocatablePercent is the share of its RAM that nearly every instance type can give to pods.
const allocatablePercent = 88

// instance returns the instance type that a GPU pod is sized for: the one that it selects, or
// else the workload's. If that is not in the table, it returns the default and false.
func (w Workload) instance(nodeSelector map[string]string) (hardware.Instance, bool) {
	if !w.GPU {
		return hardware.LookupInstance("")
	}
	return hardware.LookupInstance(cmp.Or(nodeSelector[corev1.LabelInstanceTypeStable], w.Hardware.Name))
}

// gpuNodeAffinity guides a GPU pod that selects no instance type. The workload's is only
// preferred, because a profile may stand for similar nodes. Karpenter launches a preferred
// type if its NodePools allow it.
func gpuNodeAffinity(w Workload) *corev1.NodeAffinity {
	term := func(operator corev1.NodeSelectorOperator, names ...string) corev1.NodeSelectorTerm {
		return corev1.NodeSelectorTerm{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelInstanceTypeStable, Operator: operator, Values: names}},
		}
	}
	affinity := &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{term(corev1.NodeSelectorOpNotIn, t4Instances...)},
	}}
	if i, known := w.instance(nil); known {
		affinity.PreferredDuringSchedulingIgnoredDuringExecution = []corev1.PreferredSchedulingTerm{
			{Weight: 100, Preference: term(corev1.NodeSelectorOpIn, i.Name)},
		}
	}
	return affinity
}

// instanceWarnings reports workers that are not sized for the hardware that the user has named.
func instanceWarnings(w Workload, o Options) []string {
	selector, _ := parseNodeSelector(o.WorkerNodeSelector) // validated
	name := cmp.Or(selector[corev1.LabelInstanceTypeStable], w.Hardware.Name)
	_, known := hardware.LookupInstance(name)
	switch planned, builtin := w.instance(nil); {
	case !w.GPU || o.RayCluster != "" || name == "":
	case builtin && planned.Name != name && known:
		return []string{fmt.Sprintf("the workers select %s and are sized for it, but the run is planned for %s; set scaling.hardware to %[1]s", name, planned.Name)}
	case !known && o.WorkerCPU == "" && o.WorkerMemory == "" && o.EFA == nil:
		return []string{fmt.Sprintf("%q is not a built-in instance type, so the workers are sized for %s; for other nodes, see Instance types in docs/reference/manifests.md", name, hardware.DefaultInstance)}
	}
	return nil
}

// instance returns the instance type of a GPU group. w is nil if the run is unknown.
func (g group) instance(w *Workload) (hardware.Instance, bool) {
	return valueOr(w, Workload{GPU: true}).instance(g.pod.NodeSelector)
}

// checkInstance checks that a GPU pod fits its instance type. A pod that does not select the
// type may find a larger node.
func (o *object) checkInstance(g group, w *Workload) {
	const rule = "instance"
	selected := g.pod.NodeSelector[corev1.LabelInstanceTypeStable]
	if slices.Contains(t4Instances, selected) {
		o.warn(rule, g.path+".template.spec.nodeSelector", selected+" has T4 GPUs, but gofsdp needs compute capability 8.0", "select a g5, g6, g6e, p4d, p5 or p6 instance type")
	}
	i, known := g.instance(w)
	if !known {
		return
	}
	requested := func(name corev1.ResourceName) int64 {
		if request, set := g.container.Resources.Requests[name]; set {
			return request.Value()
		}
		return g.limit(name)
	}
	for _, r := range []struct {
		name      corev1.ResourceName
		has       int
		unit, fix string
		certain   bool
	}{
		{gpuResource, i.GPUs, "GPU", "use fewer ranks per node", w != nil}, // other jobs may share GPUs by time slicing
		{efaResource, i.EFA, "EFA adapter", "request fewer", true},
		{corev1.ResourceCPU, i.CPUs, "CPU", fmt.Sprintf("request at most %d", i.Share(i.GPUs).CPUs), true},
	} {
		if n := int(requested(r.name)); n > r.has {
			o.report(errorIf(selected != "" && r.certain), rule, g.limitPath(r.name),
				fmt.Sprintf("%s requests %s, but %s has %d", g.name, text.Count(n, r.unit), i.Name, r.has), r.fix, "choose a larger instance type")
		}
	}
	if request, has := requested(corev1.ResourceMemory), int64(i.MemoryGiB)<<30; request > has*allocatablePercent/100 {
		o.report(errorIf(selected != "" && request >= has), rule, g.limitPath(corev1.ResourceMemory),
			fmt.Sprintf("%s requests %s of memory, but pods get only about %d%% of the %s of %s", g.name, text.Bytes(request), allocatablePercent, text.Bytes(has), i.Name),
			"request less", "choose a larger instance type")
	}
}
