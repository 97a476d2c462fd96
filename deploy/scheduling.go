package deploy

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const doNotDisrupt = "karpenter.sh/do-not-disrupt"

// newTemplate labels a pod, and keeps node autoscalers from evicting it to save cost: the
// head may hold the only copy of the results, and a lost worker stops all ranks.
//
// Karpenter honors its annotation even after a Spot notice, so that the node would vanish
// before the preStop hook runs. A pod that needs the notice goes without.
func newTemplate(o Options, pod corev1.PodSpec, needsSpotNotice bool) corev1.PodTemplateSpec {
	annotations := map[string]string{"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
	if !needsSpotNotice {
		annotations[doNotDisrupt] = "true"
	}
	return corev1.PodTemplateSpec{
		Labels: map[string]string{jobLabel: o.Name}, Annotations: annotations,
		Spec: pod,
	}
}

// selectsSpot reports whether a pod selects Spot nodes. The label's key differs between
// Karpenter, EKS's managed node groups and self-managed ones.
func selectsSpot(pod corev1.PodSpec) bool {
	for _, value := range pod.NodeSelector {
		if strings.EqualFold(value, "spot") {
			return true
		}
	}
	return false
}

// sameZone keeps a job's workers in one availability zone, which EFA traffic cannot leave.
func sameZone(o Options) *corev1.Affinity {
	return &corev1.Affinity{PodAffinity: &corev1.PodAffinity{
		RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
			LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{jobLabel: o.Name, "ray.io/node-type": "worker"}},
			TopologyKey:   corev1.LabelTopologyZone,
		}},
	}}
}

// reservedCPUs returns the number of Ray's CPUs that the launcher reserves on each pod.
func (w Workload) reservedCPUs() int {
	if w.GPU {
		return 0
	}
	return w.RanksPerNode * max(w.Threads, 1)
}

// parseToleration reads KEY[=VALUE][:EFFECT], the form of kubectl taint. Without a value
// or an effect, it tolerates all of them.
func parseToleration(s string) corev1.Toleration {
	s, effect, _ := strings.Cut(s, ":")
	key, value, hasValue := strings.Cut(s, "=")
	t := corev1.Toleration{Key: key, Operator: corev1.TolerationOpExists, Value: value, Effect: corev1.TaintEffect(effect)}
	if hasValue || key == "" { // Exists without a key would tolerate every taint
		t.Operator = corev1.TolerationOpEqual
	}
	return t
}

// tolerationProblem returns why the API server rejects a toleration, or "". Its own
// validator is not in an importable module.
func tolerationProblem(t corev1.Toleration) string {
	effects := []corev1.TaintEffect{"", corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule, corev1.TaintEffectNoExecute}
	// The last two from Kubernetes 1.35.
	operators := []corev1.TolerationOperator{"", corev1.TolerationOpEqual, corev1.TolerationOpExists, "Lt", "Gt"}
	switch exists := t.Operator == corev1.TolerationOpExists; {
	case !slices.Contains(operators, t.Operator):
		return fmt.Sprintf("the operator %q is neither Equal nor Exists", t.Operator)
	case t.Key == "" && !exists:
		return "the key is empty"
	case t.Key != "" && len(content.IsLabelKey(t.Key)) > 0:
		return fmt.Sprintf("the key %q is not a label name", t.Key)
	case exists && t.Value != "":
		return "the operator Exists takes no value"
	case len(content.IsLabelValue(t.Value)) > 0:
		return fmt.Sprintf("the value %q is not a label value", t.Value)
	case !slices.Contains(effects, t.Effect):
		return fmt.Sprintf("the effect %q is not NoSchedule, PreferNoSchedule or NoExecute", t.Effect)
	case t.TolerationSeconds != nil && t.Effect != corev1.TaintEffectNoExecute:
		return "tolerationSeconds needs the effect NoExecute"
	}
	return ""
}
