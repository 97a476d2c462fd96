package rayjob

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// useSmallHeadNode chooses a model whose head requests 3Gi, or 2Gi without checkpoints, and a node with 2Gi.
func (u *user) useSmallHeadNode() {
	u.write("wide", "config.json", `{"model_type": "llama", "vocab_size": 131072, "hidden_size": 256, "intermediate_size": 256,
		"num_hidden_layers": 1, "num_attention_heads": 4, "max_position_embeddings": 64, "tie_word_embeddings": true}`)
	u.settings = append(u.settings, "model=wide", "data.path=random", "run.checkpoint.final=auto")
	u.headNodeDisk = 2 << 30
	setPollInterval(u.t, 5*time.Second) // the client waits for scaleUpDelay
}

// onHeadCheck calls f whenever the client checks the head, with the seconds that its checks have taken.
func (u *user) onHeadCheck(f func(seconds int)) {
	checks := 0
	u.intercept = func(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
		if r.FormValue("labelSelector") == nodeTypeLabel+"=head" {
			checks++
			f(checks * int(pollInterval.Seconds()))
		}
		serve(w, r)
	}
}

func withCheckpoints(r *Request) { r.Checkpoints = true }

func setting(assignment string) func(*Request) {
	return func(r *Request) { r.Binding.Set(assignment) }
}

func TestUnfitHeadIsRejected(t *testing.T) {
	testtier.Long(t)
	for want, change := range map[string]func(*Request){
		`--checkpoints asks`:               withCheckpoints,
		`run.checkpoint.every asks`:        setting("run.checkpoint.every=10m"),
		`run.checkpoint.final asks`:        setting("run.checkpoint.final=always"),
		`predicted to take \d{3,} minutes`: setting("train.steps=10000000"),
		`--head-disk sets`:                 func(r *Request) { r.Render.HeadDisk = "9Gi" },
		`cannot be predicted`: func(r *Request) {
			r.Binding.Set("data.path=/image/rows.jsonl")
			r.Binding.Set("train.steps=0")
			r.Binding.Set("train.epochs=1")
		},
		`already without checkpoints`: nil,
	} {
		t.Run(want, func(t *testing.T) {
			u := newUser(t, "head")
			u.oldOperator = true
			u.useSmallHeadNode()
			if change == nil {
				u.headNodeDisk, change = 1<<30, noCheck
			}
			u.expect(u.run(change), exit.Usage, want, `no node has the \dGi .*Insufficient ephemeral-storage`, `S3`, `--lora`, `every: off`)
			if u.jobsLeft() > 0 {
				t.Error("the RayJob still holds its workers")
			}
		})
	}
}

func TestUnfitHeadIsFoundByAutoscalerEvent(t *testing.T) {
	testtier.Long(t)
	for want, event := range map[string]string{
		`node class`:                    `FailedScheduling Failed to schedule pod, no instance type has enough resources, resources={"ephemeral-storage":"3Gi"}`,
		`resources/ephemeral-storage\)`: "NotTriggerScaleUp pod didn't trigger scale-up: 1 Insufficient ephemeral-storage",
	} {
		t.Run(want, func(t *testing.T) {
			u := newUser(t, "small head")
			u.oldOperator = true
			u.noHeadNode = true
			u.events = []string{event}
			u.expect(u.run(withCheckpoints), exit.Usage, `no node has the 3Gi .*`+want)
			if u.jobsLeft() > 0 {
				t.Error("the RayJob still holds its workers")
			}
		})
	}
}

func TestUnfitHeadWaitsForNode(t *testing.T) {
	testtier.Long(t)
	soon, late := int(scaleUpDelay.Seconds())+10, int(headNodeTimeout.Seconds())+10
	for name, c := range map[string]struct {
		events                []string
		otherHead, noCapacity bool
		arrival, code         int // the node arrives after this many seconds
	}{
		"large node":         {},
		"Cluster Autoscaler": {events: []string{"NotTriggerScaleUp", "TriggeredScaleUp", "FailedScheduling"}, arrival: soon},
		"Karpenter":          {events: []string{"Nominated", "FailedScheduling"}, arrival: soon},
		"failed scale-up":    {events: []string{"TriggeredScaleUp", "NotTriggerScaleUp"}, arrival: soon, code: exit.Usage},
		"slow scale-up":      {events: []string{"Nominated"}, arrival: late, code: exit.Usage},
		"another job ends":   {otherHead: true, arrival: soon},
		"behind another job": {otherHead: true, noCapacity: true, arrival: late},
	} {
		t.Run(name, func(t *testing.T) {
			if c.arrival == late {
				testtier.Full(t) // hundreds of requests
			}
			u := newUser(t, "head")
			u.useSmallHeadNode()
			u.oldOperator = true
			u.events = c.events
			u.otherHead = c.otherHead
			u.noCapacity = c.noCapacity
			u.onHeadCheck(func(seconds int) {
				if seconds > c.arrival {
					u.headNodeDisk, u.noCapacity = 3<<30, false
				}
			})
			u.expect(u.run(withCheckpoints), c.code)
			if u.workers != 1 || u.jobsLeft() > 0 {
				t.Errorf("%d clusters were created, and %d RayJobs are left", u.workers, u.jobsLeft())
			}
		})
	}
}

func TestAttachAndRetryWithoutCheckpoints(t *testing.T) {
	testtier.Long(t)
	for _, old := range []bool{false, true} {
		t.Run(fmt.Sprint("old=", old), func(t *testing.T) {
			u := newUser(t, "head")
			u.useSmallHeadNode()
			u.oldOperator, u.failures = old, 1
			u.runUntil(u.submitted)
			u.expect(0, 0, `(?s)Predicted job.*created RayJob.*deleted RayJob.*trains without checkpoints.*created RayJob`)
			u.settle()
			u.expect(u.run(setting("run.checkpoint.every=5")), exit.Usage, `another config`)
			u.expect(u.fetch(), 0, `the workers are gone`)
			u.runUntil(func() bool { return len(u.launched) == 2 }, retry)
			u.expect(u.run(), 0, `attached`, `trains without checkpoints`)
			u.expectModel("runs/a")
			if len(u.launched) != 2 || u.launched[1].Every != "off" || strings.Contains(u.log, "other flags") {
				t.Errorf("launches: %+v", u.launched)
			}
		})
	}
}
