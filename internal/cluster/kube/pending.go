package kube

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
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
		if crash := c.describeCrash(ctx, pod); crash != "" && pod.Status.Reason == "" && pod.DeletionTimestamp == nil {
			reason = crash
		}
		if reason == "" {
			scheduling, _ := c.Scheduling(ctx, pod) // the scheduler's report needs no events
			reason = scheduling.Report
		}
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

// podProblem returns what a pod's status says is wrong, or "" during a normal start and
// while it has no node.
func podProblem(pod corev1.Pod) string {
	switch {
	case pod.DeletionTimestamp != nil:
		return "being deleted"
	case pod.Status.Phase == corev1.PodFailed:
		return describe(cmp.Or(pod.Status.Reason, "Failed"), pod.Status.Message)
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if waiting := c.State.Waiting; waiting != nil && waiting.Reason != "ContainerCreating" && waiting.Reason != "PodInitializing" {
			return describe(waiting.Reason, waiting.Message)
		}
	}
	return ""
}

// describeCrash describes a pod's first container that has crashed, with the end of its log.
func (c *Client) describeCrash(ctx context.Context, pod corev1.Pod) string {
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		ended, restarting := status.State.Terminated, ""
		if ended == nil {
			ended, restarting = status.LastTerminationState.Terminated, " and is restarting"
		}
		if ended != nil && !status.Ready && (ended.ExitCode != 0 || restarting != "") {
			return fmt.Sprintf("container %s exited with code %d (%s)%s%s", status.Name,
				ended.ExitCode, ended.Reason, restarting, c.logTail(ctx, pod, status))
		}
	}
	return ""
}

// logTail returns the last lines that a crashed container wrote, as the end of a sentence.
func (c *Client) logTail(ctx context.Context, pod corev1.Pod, status corev1.ContainerStatus) string {
	key := fmt.Sprint(pod.UID, "/", status.Name, "/", status.RestartCount)
	if tail, ok := c.logs[key]; ok {
		return tail
	}
	query := url.Values{
		"container":  {status.Name},
		"previous":   {strconv.FormatBool(status.State.Terminated == nil)},
		"tailLines":  {"15"},
		"limitBytes": {"16384"},
	}
	var log string
	path, err := c.path(PodLog, pod.Name)
	if err == nil {
		err = c.call(ctx, http.MethodGet, path+"?"+query.Encode(), nil, &log)
	}
	tail := ""
	log = strings.TrimSpace(printable(log))
	if StatusCode(err) == http.StatusForbidden {
		tail = "; seeing its log needs permission to get pods/log"
	} else if log != "" {
		tail = "; its log ends with:\n  " + strings.ReplaceAll(log, "\n", "\n  ")
	}
	c.logs[key] = tail
	return tail
}

var terminalControls = lazyregexp.New(`\x1b\[[0-9;]*[A-Za-z]|[^\PC\n\t]`)

// printable removes colors and other control characters from a container's output.
func printable(log string) string { return terminalControls.ReplaceAllString(log, "") }

// AnyScheduled reports whether a pod with a label has been given a node.
func (c *Client) AnyScheduled(ctx context.Context, label string) (bool, error) {
	var pods corev1.PodList
	err := c.List(ctx, Pods, "labelSelector", label, &pods)
	return slices.ContainsFunc(pods.Items, func(pod corev1.Pod) bool { return pod.Spec.NodeName != "" }), err
}

// LastEvent returns an object's newest event if it is a warning or an image pull, and
// otherwise "". Failed readiness probes are part of every start, and are left out.
func (c *Client) LastEvent(ctx context.Context, object metav1.Object) string {
	events, _ := c.events(ctx, object)
	if len(events) == 0 {
		return ""
	}
	if last := events[len(events)-1]; last.Type == corev1.EventTypeWarning && last.Reason != "Unhealthy" || last.Reason == "Pulling" {
		return describe(last.Reason, last.Message)
	}
	return ""
}

// events returns an object's events, the newest last.
func (c *Client) events(ctx context.Context, object metav1.Object) ([]corev1.Event, error) {
	var events corev1.EventList
	err := c.List(ctx, Events, "fieldSelector", "involvedObject.uid="+string(object.GetUID()), &events)
	slices.SortStableFunc(events.Items, func(a, b corev1.Event) int { return lastSeen(a).Compare(lastSeen(b)) })
	return events.Items, err
}

// lastSeen returns when an event last occurred. Each of the two event APIs sets its own fields.
func lastSeen(e corev1.Event) time.Time {
	if e.Series != nil {
		return e.Series.LastObservedTime.Time
	} else if e.LastTimestamp.IsZero() {
		return e.EventTime.Time
	}
	return e.LastTimestamp.Time
}

func describe(reason, message string) string {
	return strings.TrimSuffix(reason+": "+strings.Join(strings.Fields(printable(message)), " "), ": ")
}
