package kube

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/gofsdp/gofsdp/internal/thirdparty"
)

// PendingPods says why each pod with a label is not ready. It describes the first few only,
// because the pods of a large cluster wait for the same things. total counts all such pods.
func (c *Client) PendingPods(ctx context.Context, label string) (reasons []string, total int, _ error) {
	const maxDescribed = 4
	var pods corev1.PodList
	if err := c.List(ctx, Pods, "labelSelector", label, &pods); err != nil {
		return nil, 0, err
	}
	for _, pod := range pods.Items {
		if podReady(pod) || len(reasons) == maxDescribed {
			continue
		}
		reason := podProblem(pod)
		if reason == "" {
			reason = cmp.Or(c.LastEvent(ctx, &pod), "starting")
		}
		reasons = append(reasons, fmt.Sprintf("pod %s: %s", pod.Name, reason))
	}
	return reasons, len(pods.Items), nil
}

func podReady(pod corev1.Pod) bool {
	return pod.DeletionTimestamp == nil && slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// podProblem returns what a pod's status says is wrong, or "" during a normal start.
func podProblem(pod corev1.Pod) string {
	switch {
	case pod.DeletionTimestamp != nil:
		return "being deleted"
	case pod.Status.Phase == corev1.PodFailed:
		return describe(cmp.Or(pod.Status.Reason, "Failed"), pod.Status.Message)
	}
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return describe(c.Reason, thirdparty.SchedulingProblem(c.Message))
		}
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		switch waiting, last := c.State.Waiting, c.LastTerminationState.Terminated; {
		case waiting == nil || waiting.Reason == "ContainerCreating" || waiting.Reason == "PodInitializing":
		case last != nil:
			return fmt.Sprintf("container %s exited with code %d (%s) and is restarting", c.Name, last.ExitCode, last.Reason)
		default:
			return describe(waiting.Reason, waiting.Message)
		}
	}
	return ""
}

// LastEvent returns an object's newest event if it is a warning or an image pull, and
// otherwise "". Failed readiness probes are part of every start, and are left out.
func (c *Client) LastEvent(ctx context.Context, object metav1.Object) string {
	var events corev1.EventList
	if c.List(ctx, Events, "fieldSelector", "involvedObject.uid="+string(object.GetUID()), &events) != nil {
		return ""
	}
	var last corev1.Event
	for _, e := range events.Items {
		if !e.LastTimestamp.Before(&last.LastTimestamp) {
			last = e
		}
	}
	if last.Type == corev1.EventTypeWarning && last.Reason != "Unhealthy" || last.Reason == "Pulling" {
		return describe(last.Reason, last.Message)
	}
	return ""
}

func describe(reason, message string) string {
	return strings.TrimSuffix(reason+": "+strings.Join(strings.Fields(message), " "), ": ")
}
