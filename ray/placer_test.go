package ray

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/launcher"
)

// place runs one attempt, and returns its agents' nodes or its error, and its status lines.
func place(t *testing.T, p *Placer, d *fakeDashboard, r launcher.Request, timeout time.Duration) (result, status string) {
	r.Status = func(line string) { status += line + "\n" }
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	placements, err := p.PlaceNodes(ctx, r)
	if err != nil {
		return err.Error(), status
	}
	t.Cleanup(func() {
		for _, placement := range placements {
			placement.Kill()
			<-placement.Ended()
		}
	})
	d.change(func() {
		for _, id := range p.previous {
			job := d.job(id)
			result += fmt.Sprintf("%s:%dC%dG ", job.NodeID, job.spec.CPUs, job.spec.GPUs)
		}
	})
	return strings.TrimSpace(result), status
}

func wantText(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, w := range want {
		if !strings.Contains(got, w) {
			t.Errorf("got %q, want it to contain %q", got, w)
		}
	}
}

func TestNodeSelection(t *testing.T) {
	a, b, c, dead := worker("a", 4), worker("b", 4), worker("c", 8), worker("d", 4)
	dead.State = "DEAD"
	for name, tc := range map[string]struct {
		device string
		nodes  []node
		actors []actor
		tasks  map[string]resources
		want   string
	}{
		"numbered by address":    {"auto", []node{head, b, a}, nil, nil, "a:0C4G b:0C4G"},
		"one agent per GPU node": {"cuda", []node{c, a, b}, nil, nil, "c:0C4G a:0C4G"},
		"one agent per CPU node": {"cpu", []node{head, a, b, c}, nil, nil, "a:4C0G b:4C0G"},
		"head last":              {"auto", []node{head, worker("a", 0)}, nil, nil, "a:4C0G 0:4C0G"},
		"node busy with a task":  {"cuda", []node{a, b, c}, nil, map[string]resources{"a": {gpu: 1}}, "b:0C4G c:0C4G"},
		"all busy with tasks":    {"cuda", []node{a, b}, nil, map[string]resources{"a": {gpu: 1}}, "need 2 nodes with 4 GPUs, but Ray has started 1: tasks"},
		"no workers":             {"cuda", []node{head}, nil, nil, "need 2 nodes with 4 GPUs, found 0;"},
		"dead GPU worker":        {"auto", []node{head, dead}, nil, nil, "need 2 nodes with 4 GPUs, found 0;"},
		"auto without workers":   {"auto", []node{head}, nil, nil, "4 GPUs, found 0 (for CPU workers, set scaling.device: cpu)"},
		"small node":             {"sim", []node{a, worker("b", 2)}, nil, nil, "found 1, plus 1 with too few GPUs"},
		"actor in a group":       {"cuda", []node{a, b}, []actor{{"a", resources{"GPU_group_ff": 1}, alive}}, map[string]resources{"a": {gpu: 1}}, "found 1, plus 1 in use by other jobs"},
		"group resources as one": {"cuda", []node{a, c}, []actor{{"c", resources{"GPU_group_ff": 4, "GPU_group_0_ff": 4}, alive}}, nil, "a:0C4G c:0C4G"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, d, r := newPlacer(tc.nodes...)
				p.Device, d.actors, d.tasks = tc.device, tc.actors, tc.tasks
				got, status := place(t, p, d, r, time.Minute)
				wantText(t, got, tc.want)
				if !strings.HasPrefix(got, "timed out") && strings.Contains(status, "waiting") {
					t.Errorf("free nodes caused the status %q", status)
				}
			})
		})
	}
}

func TestWaitingAgentsAreDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d, r := newPlacer(head)
		other := map[string]any{"pip": map[string]any{"packages": []any{"a"}}, "py_modules": []any{"gcs://m.zip"}, "config": map[string]any{"setup_timeout_seconds": 60.0}}
		p.RuntimeEnv = RuntimeEnv{"gcs://x.zip", map[string]string{"NCCL_DEBUG": "INFO"}, other}
		time.AfterFunc(time.Minute, func() {
			d.change(func() {
				for _, job := range d.jobs { // an autoscaler
					d.nodes = append(d.nodes, worker(job.spec.ID, float64(job.spec.GPUs)))
				}
			})
		})
		got, status := place(t, p, d, r, time.Hour)
		wantText(t, got, "run-a1-n0:0C4G run-a1-n1:0C4G")
		wantText(t, status, "auto asks for GPUs", "waiting for nodes: need 2 nodes with 4 GPUs, found 0", "node 1: reserving 4 GPUs on run-a1-n1")
		want := JobSpec{ID: "run-a1-n1", Entrypoint: "agent", GPUs: 4, Resources: resources{runResourcePrefix + "run": 1}, RuntimeEnv: RuntimeEnv{
			"gcs://x.zip", map[string]string{"NCCL_DEBUG": "INFO", "JOIN": "t=1", "GOFSDP_RESERVED_GPUS": "4", "RAY_JOB_STOP_WAIT_TIME_S": "1"}, other,
		}}
		if diff := cmp.Diff(want, d.job(want.ID).spec); diff != "" {
			t.Error(diff)
		}
	})
}

func TestAutoDeviceWithoutWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d, r := newPlacer(head)
		r.Nodes = 1
		got, status := place(t, p, d, r, time.Minute)
		wantText(t, got+status, "0:4C0G", "uses the head's CPUs; set it to cuda")

		p, d, r = newPlacer(node{ID: "0", State: alive, Head: true})
		time.AfterFunc(time.Minute, func() { d.change(func() { d.nodes = append(d.nodes, worker("a", 0), worker("b", 0)) }) })
		got, status = place(t, p, d, r, time.Hour)
		wantText(t, got+status, "a:4C0G b:4C0G", "now asks for CPUs")
		d.wantStopped(t, "run-a1-n0", "run-a1-n1")
	})
}

func TestTimeoutStopsPartialPlacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d, r := newPlacer(head, worker("a", 4))
		got, status := place(t, p, d, r, 10*time.Second)
		const missing = "waiting for nodes: need 2 nodes with 4 GPUs, found 1"
		wantText(t, got, "timed out "+missing)
		if status != missing+"\n" {
			t.Errorf("status %q", status)
		}
		d.wantStopped(t, "run-a1-n0", "run-a1-n1")
	})
}

func TestExpiredJobIsResubmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d, r := newPlacer(worker("a", 4))
		time.AfterFunc(40*time.Minute, func() { d.change(func() { d.nodes = append(d.nodes, worker("b", 4)) }) })
		got, status := place(t, p, d, r, time.Hour)
		wantText(t, got+status, "a:0C4G b:0C4G", "as Ray job run-a1-n1-3")
	})
}

func TestJobOnLostNodeIsResubmitted(t *testing.T) {
	for lost, running := range map[int]bool{1: true, maxLostStarts: true, maxLostStarts + 1: false} {
		synctest.Test(t, func(t *testing.T) {
			p, d, r := newPlacer(worker("a", 4))
			r.Nodes, d.lostStarts = 1, lost
			if got, _ := place(t, p, d, r, time.Hour); strings.Contains(got, "a:0C4G") != running || len(d.jobs) != min(lost, maxLostStarts)+1 {
				t.Errorf("after %d lost starts: placed %q with %d jobs", lost, got, len(d.jobs))
			}
		})
	}
}

func TestEndedAgentEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d, r := newPlacer(worker("a", 4))
		time.AfterFunc(time.Minute, func() { d.change(func() { d.jobs[0].Status = Failed }) })
		if got, _ := place(t, p, d, r, time.Hour); strings.Contains(got, "timed out") {
			t.Error(got)
		}
	})
}

func TestRunQueuesBehindWaitingRun(t *testing.T) {
	for launcher, submits := range map[Status]bool{Running: false, Failed: true} {
		synctest.Test(t, func(t *testing.T) {
			p, d, r := newPlacer(worker("a", 4))
			d.actors = []actor{{Resources: resources{runResourcePrefix + "other": 1}, State: "PENDING_CREATION"}}
			d.jobs = []*fakeJob{{spec: JobSpec{ID: "other"}, Status: launcher}}
			got, _ := place(t, p, d, r, time.Minute)
			if submits != (len(d.jobs) == 3) || submits == strings.Contains(got, "Ray job other is ahead") {
				t.Errorf("with a %s launcher: %d jobs, %s", launcher, len(d.jobs), got)
			}
		})
	}
}

func TestRestart(t *testing.T) {
	for name, tc := range map[string]struct {
		nodeState string
		exitCode  *int
		replaced  bool
		want      string
	}{
		"lost node":               {"DEAD", nil, true, "a:4C0G c:4C0G"},
		"evicted node":            {alive, new(143), true, "a:4C0G c:4C0G"},
		"terminated, not evicted": {alive, new(143), false, "a:4C0G b:4C0G"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, d, r := newPlacer(head, worker("a", 0), worker("b", 0))
				place(t, p, d, r, time.Minute)
				time.AfterFunc(time.Minute, func() {
					d.change(func() {
						d.nodes[2].State, d.job("run-a1-n0").Status = tc.nodeState, Stopped
						d.job("run-a1-n1").Job = Job{Status: Failed, ExitCode: tc.exitCode}
					})
				})
				if tc.replaced {
					time.AfterFunc(2*time.Minute, func() { d.change(func() { d.nodes = append(d.nodes, worker("c", 0)) }) })
				}
				got, _ := place(t, p, d, r, time.Hour)
				nodes := strings.Fields(got)
				slices.Sort(nodes)
				wantText(t, strings.Join(nodes, " "), tc.want)
			})
		})
	}
}

func TestRayWithoutLabelSelectors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d, r := newPlacer(head, worker("b", 0), worker("a", 0))
		d.noSelectors = true
		got, _ := place(t, p, d, r, time.Minute)
		wantText(t, got, "a:4C0G b:4C0G")
	})
}

func TestFailedSubmissionStopsAllAgents(t *testing.T) {
	p, d, r := newPlacer(worker("a", 4), worker("b", 4))
	d.reject = "run-a1-n1"
	got, _ := place(t, p, d, r, time.Minute)
	wantText(t, got, "submitting the agent of node 1 to Ray: HTTP 500: RuntimeError: no agent")
	d.wantStopped(t, "run-a1-n0", "run-a1-n1")
}

func TestPackageInstallationOnAgents(t *testing.T) {
	const failed = `{"status": "FAILED", "message": "runtime_env setup failed: File \"/ray/runtime_env/pip.py\"\n  ERROR: HTTP 403 for https://h/a?sig=planted\n"}`
	for reply, want := range map[string]string{
		failed:                  "2 node 0: installing the job's packages failed: ERROR: HTTP 403 for https://h/a?REDACTED",
		`{"status": "PENDING"}`: "1 timed out waiting for nodes: need 2 nodes with 4 GPUs, but Ray has started 0: it first installs the job's packages on each node; check that the workers reach the package index",
	} {
		synctest.Test(t, func(t *testing.T) {
			p, d, r := newPlacer(worker("a", 4), worker("b", 4))
			p.RuntimeEnv.Other, d.reply = map[string]any{"pip": []string{"a"}}, &reply
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := p.PlaceNodes(ctx, r)
			wantText(t, fmt.Sprint(exit.Code(t.Context(), err), " ", err), want)
			d.wantStopped(t, "run-a1-n0", "run-a1-n1")
		})
	}
}

func TestPlacementSurvivesOutageAndReportsEnd(t *testing.T) {
	for final, want := range map[string]string{
		`{"status":"SUCCEEDED"}`:                    "exited with code 0 false",
		`{"status":"STOPPED"}`:                      "was stopped through Ray false",
		`{"status":"FAILED","driver_exit_code":-9}`: "was killed by signal 9 false",
		`{"status":"FAILED","message":"node died"}`: "failed in Ray (node died) false",
		`{"status":"FAILED","driver_exit_code":6,"message":"logs:\nlost\nRunning entrypoint for job x: a\n"}`: "exited with code 6 (lost) true",
	} {
		synctest.Test(t, func(t *testing.T) {
			p, d, _ := newPlacer()
			placement := watchJob(p.Client, "x")
			for i, job := range []string{`{"status":"PENDING"}`, `{"status":"RUNNING"}`, "", final} {
				d.change(func() { d.reply = &job })
				time.Sleep(time.Minute)
				if placement.Running() != (i > 0) {
					t.Errorf("after %s: Running = %v", job, placement.Running())
				}
			}
			<-placement.Ended()
			if how, lost := placement.How(); fmt.Sprint(how, " ", lost) != "(Ray job x) "+want {
				t.Errorf("%s: How = %q, %v; want %s", final, how, lost, want)
			}
		})
	}
}
