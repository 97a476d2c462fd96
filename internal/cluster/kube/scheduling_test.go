package kube

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestPendingPodShowsAutoscalerEvent(t *testing.T) {
	const (
		noMatch = "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector. preemption: not helpful."
		noCPU   = "0/3 nodes are available: 1 Insufficient cpu."
		noDisk  = "0/3 nodes are available: 1 Insufficient ephemeral-storage."

		scheduler = "FailedScheduling " + noMatch
		tooSmall  = `FailedScheduling Failed to schedule pod, no instance type has enough resources, resources={"cpu":"2","ephemeral-storage":"105Gi"}`
		atLimit   = "FailedScheduling Failed to schedule pod, all available instance types exceed limits for nodepool"
		launching = "Nominated Pod should schedule on: nodeclaim/gpu-x7k2p"
		scalingUp = "TriggeredScaleUp pod triggered scale-up: [{gpu 0->2 (max: 2)}]"
		refusal   = "NotTriggerScaleUp pod didn't trigger scale-up: 1 "
	)
	for _, c := range []struct {
		name, rejection         string
		events                  []string // reason and message, the oldest first; nil forbids reading them
		suffix                  string
		lacksDisk, nodeExpected bool
	}{
		{"no autoscaler", noMatch, []string{scheduler}, "node affinity/selector", false, false},
		{"events forbidden", noDisk, nil, "Insufficient ephemeral-storage.", true, false},
		{"small NodePool", noMatch, []string{tooSmall, scheduler}, `"105Gi"}; that is often the disk, which the NodePool's node class sets`, true, false},
		{"small NodePool and a busy node", noCPU, []string{tooSmall}, "node class sets", false, false},
		{"NodePool at its limit", noMatch, []string{tooSmall, atLimit, scheduler}, "exceed limits for nodepool", false, false},
		{"Karpenter adds a node", noDisk, []string{atLimit, launching, scheduler}, "nodeclaim/gpu-x7k2p", true, true},
		{"group without the disk tag", noMatch, []string{refusal + "Insufficient ephemeral-storage", scheduler}, "node-template/resources/ephemeral-storage", true, false},
		{"group without the EFA tag", noMatch, []string{refusal + "Insufficient vpc.amazonaws.com/efa"}, "node-template/resources/vpc.amazonaws.com/efa", false, false},
		{"scale-up", noMatch, []string{refusal + "Insufficient ephemeral-storage", scalingUp}, "(max: 2)}]", false, true},
		{"failed scale-up", noMatch, []string{scalingUp, refusal + "in backoff after failed scale-up"}, "after failed scale-up", false, false},
	} {
		pod := corev1.Pod{Status: corev1.PodStatus{Conditions: []corev1.PodCondition{
			{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", Message: c.rejection},
		}}}
		var events corev1.EventList
		for i, line := range slices.Backward(c.events) {
			reason, message, _ := strings.Cut(line, " ")
			events.Items = append(events.Items, corev1.Event{
				Reason: reason, Message: message, LastTimestamp: metav1.NewTime(time.Unix(int64(i+1), 0)),
			})
		}
		client, _ := connect(t, "{}", func(w http.ResponseWriter, r *http.Request) {
			switch {
			case strings.HasSuffix(r.URL.Path, "/pods"):
				json.NewEncoder(w).Encode(corev1.PodList{Items: []corev1.Pod{pod}})
			case c.events == nil:
				w.WriteHeader(http.StatusForbidden)
			default:
				json.NewEncoder(w).Encode(events)
			}
		})
		reasons, _, err := client.PendingPods(t.Context(), "a=b")
		check(t, err)
		if len(reasons) != 1 || !strings.Contains(reasons[0], "Unschedulable: 0/3 nodes") || !strings.HasSuffix(reasons[0], c.suffix) {
			t.Errorf("%s: got %q, want the suffix %q", c.name, reasons, c.suffix)
		}
		if s, _ := client.Scheduling(t.Context(), pod); s.LacksDisk != c.lacksDisk || s.NodeExpected != c.nodeExpected {
			t.Errorf("%s: got %+v", c.name, s)
		}
	}
}
