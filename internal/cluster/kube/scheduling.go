package kube

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
)

// The reasons of a pod's events from node autoscalers.
const (
	nominated         = "Nominated"        // Karpenter
	failedScheduling  = "FailedScheduling" // Karpenter, and also the scheduler
	triggeredScaleUp  = "TriggeredScaleUp" // Cluster Autoscaler
	notTriggerScaleUp = "NotTriggerScaleUp"
)

// Scheduling is what the scheduler and the node autoscalers report of a pod without a node.
type Scheduling struct {
	// Report has the scheduler's message and an autoscaler's latest event. It is empty unless
	// the scheduler has rejected the pod.
	Report string
	// LacksDisk means that a node, or one that an autoscaler could add, has too little ephemeral storage.
	LacksDisk bool
	// NodeExpected means that a node is being added, or cleared by the scheduler's preemption.
	NodeExpected bool
}

// Scheduling says why a pod has no node. If its events cannot be read, the result has only what
// the scheduler reports.
func (c *Client) Scheduling(ctx context.Context, pod corev1.Pod) (Scheduling, error) {
	i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse
	})
	if i < 0 {
		return Scheduling{}, nil
	}
	rejection := pod.Status.Conditions[i]
	problem := thirdparty.SchedulingProblem(rejection.Message)
	s := Scheduling{
		Report:       describe(rejection.Reason, problem),
		LacksDisk:    thirdparty.SchedulerLacksDisk(problem),
		NodeExpected: pod.Status.NominatedNodeName != "",
	}
	events, err := c.events(ctx, &pod)
	if events = slices.DeleteFunc(events, func(e corev1.Event) bool { return !fromAutoscaler(e) }); len(events) == 0 {
		return s, err
	}
	last := events[len(events)-1]
	// Karpenter holds back a repeated nomination for two minutes, so a later failure does not revoke one.
	s.NodeExpected = s.NodeExpected || last.Reason == triggeredScaleUp ||
		slices.ContainsFunc(events, func(e corev1.Event) bool { return e.Reason == nominated })
	s.Report = strings.TrimSuffix(s.Report, ".") + "; the autoscaler reports " + describe(last.Reason, last.Message)
	// A node that is only busy may become free, whatever the autoscaler could add.
	if busy := thirdparty.SchedulerLacks(problem, ""); !busy {
		s.LacksDisk = thirdparty.SchedulerLacks(last.Message, string(corev1.ResourceEphemeralStorage)) ||
			thirdparty.KarpenterLacksResources(last.Message)
	}
	if hint := autoscalerHint(last); hint != "" {
		s.Report += "; " + hint
	}
	return s, nil
}

func fromAutoscaler(e corev1.Event) bool {
	return slices.Contains([]string{nominated, triggeredScaleUp, notTriggerScaleUp}, e.Reason) ||
		e.Reason == failedScheduling && (e.Source.Component == "karpenter" || thirdparty.KarpenterReport(e.Message))
}

// autoscalerHint names the usual cause of an autoscaler's refusal that the event does not show.
func autoscalerHint(e corev1.Event) string {
	if thirdparty.KarpenterLacksResources(e.Message) {
		return "that is often the disk, which the NodePool's node class sets"
	}
	// Cluster Autoscaler's template of an empty AWS node group has neither resource.
	for _, resource := range []string{string(corev1.ResourceEphemeralStorage), "vpc.amazonaws.com/efa"} {
		if thirdparty.SchedulerLacks(e.Message, resource) {
			return "a node group without nodes needs the tag k8s.io/cluster-autoscaler/node-template/resources/" + resource
		}
	}
	return ""
}
