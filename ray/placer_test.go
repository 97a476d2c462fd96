package ray

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/launcher"
)

type resources = map[string]float64

// fakeDashboard answers in process, so that tests can use a fake clock. The tests
// in e2e/ray run the same code against real Ray.
type fakeDashboard struct {
	sync.Mutex
	clusterState
	job       string // JSON state of every job; empty is an outage
	reject    string // submission ID
	submitted map[string]JobSpec
	stopped   []string
}

func (d *fakeDashboard) change(f func()) { d.Lock(); defer d.Unlock(); f() }

func (d *fakeDashboard) RoundTrip(r *http.Request) (*http.Response, error) {
	d.Lock()
	defer d.Unlock()
	w := httptest.NewRecorder()
	list := func(items any) {
		text, _ := json.Marshal(items)
		fmt.Fprintf(w, `{"result":true,"data":{"result":{"result":%s}}}`, text)
	}
	switch path := r.URL.Path; {
	case path == "/api/v0/nodes":
		list(d.nodes)
	case path == "/api/v0/actors":
		list(d.actors)
	case path == "/api/jobs/":
		var spec JobSpec
		json.NewDecoder(r.Body).Decode(&spec)
		if d.submitted[spec.ID] = spec; spec.ID == d.reject {
			http.Error(w, "Traceback:\n  File x\nRuntimeError: no agent\n.", http.StatusInternalServerError)
		}
	case strings.HasSuffix(path, "/stop"):
		d.stopped = append(d.stopped, path)
	case d.job == "":
		return nil, errors.New("connection refused")
	default:
		w.WriteString(d.job)
	}
	return w.Result(), nil
}

func worker(ip string, gpus float64) node {
	return node{ID: ip, IP: ip, State: "ALIVE", Total: resources{cpu: 40, gpu: gpus}}
}

var head = node{ID: "0", IP: "0", State: "ALIVE", Head: true, Total: resources{cpu: 4}}

func newPlacer(nodes ...node) (*Placer, *fakeDashboard, launcher.Request) {
	d := &fakeDashboard{clusterState: clusterState{nodes: nodes}, submitted: map[string]JobSpec{}}
	p := &Placer{Client: &Client{HTTP: &http.Client{Transport: d}}, ID: "run", Entrypoint: "agent"}
	return p, d, launcher.Request{Nodes: 2, RanksPerNode: 4, Environment: func(i int) []string { return []string{fmt.Sprint("JOIN=t=", i)} }}
}

func TestNodeSelection(t *testing.T) {
	a, b, c, dead := worker("a", 4), worker("b", 4), worker("c", 8), worker("d", 4)
	dead.State = "DEAD"
	for _, tc := range []struct {
		device string
		nodes  []node
		actors []actor
		want   string
	}{
		{"auto", []node{head, c, b, a}, nil, "4 GPUs a b"},
		{"cpu", []node{head, b, a}, nil, "4 CPUs a b"},
		{"auto", []node{head, worker("a", 0)}, nil, "4 CPUs a 0"},
		{"cuda", []node{head}, nil, "need 2 nodes with 4 GPUs, found 0"},
		{"auto", []node{head, dead}, nil, "need 2 nodes with 4 GPUs, found 0"},
		{"sim", []node{a, worker("b", 2)}, nil, "need 2 nodes with 4 GPUs, found 1, plus 1 with too few GPUs"},
		{"cuda", []node{a, b}, []actor{{"a", resources{"GPU_group_ff": 1}}}, "need 2 nodes with 4 GPUs, found 1, plus 1 in use by other jobs"},
		{"cuda", []node{a, b, c}, []actor{{"a", resources{gpu: 1}}, {"c", resources{"GPU_group_ff": 4, "GPU_group_0_ff": 4}}}, "4 GPUs b c"},
	} {
		p, _, r := newPlacer()
		p.Device = tc.device
		state := clusterState{tc.nodes, tc.actors}
		d := p.demand(r, state)
		nodes, err := state.choose(d)
		got := fmt.Sprint(err)
		if err == nil {
			got = d.perNode() + " " + nodes[0].IP + " " + nodes[1].IP
		}
		if got != tc.want {
			t.Errorf("%s on %v: got %q, want %q", tc.device, tc.nodes, got, tc.want)
		}
	}
}

func TestPlacerWaitsForLateNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d, r := newPlacer(head, worker("a", 4))
		p.RuntimeEnv = RuntimeEnv{"gcs://x.zip", map[string]string{"NCCL_DEBUG": "INFO"}}
		var lines []string
		r.Status = func(line string) { lines = append(lines, line) }
		time.AfterFunc(time.Minute, func() { d.change(func() { d.nodes = append(d.nodes, worker("b", 4)) }) })

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		const missing = "waiting for nodes: need 2 nodes with 4 GPUs, found 1"
		if _, err := p.PlaceNodes(ctx, r); !strings.Contains(fmt.Sprint(err), missing) || len(d.submitted) > 0 || !slices.Equal(lines, []string{missing}) {
			t.Fatalf("with one node: error %v, jobs %v, status %q", err, d.submitted, lines)
		}
		placements, err := p.PlaceNodes(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		want := JobSpec{ID: "run-a1-n1", Entrypoint: "agent", GPUs: 4, Resources: resources{"node:b": 0.001}, RuntimeEnv: RuntimeEnv{
			"gcs://x.zip", map[string]string{"NCCL_DEBUG": "INFO", "JOIN": "t=1", "GOFSDP_RESERVED_GPUS": "4", "RAY_JOB_STOP_WAIT_TIME_S": "1"},
		}}
		if diff := cmp.Diff(want, d.submitted[want.ID]); diff != "" {
			t.Error(diff)
		}
		for _, placement := range placements {
			placement.Kill()
			<-placement.Ended()
		}
	})
}

func TestRestartWaitsForReplacementNode(t *testing.T) {
	testReplacement(t, "DEAD", `{"status":"FAILED"}`)
}

func TestRestartAvoidsEvictedNode(t *testing.T) {
	testReplacement(t, "ALIVE", `{"status":"FAILED","driver_exit_code":143}`)
}

// testReplacement ends the first attempt with the given states of node b and of the jobs.
func testReplacement(t *testing.T, nodeState, job string) {
	synctest.Test(t, func(t *testing.T) {
		p, d, r := newPlacer(head, worker("a", 0), worker("b", 0))
		d.job = `{"status":"RUNNING"}`
		time.AfterFunc(time.Minute, func() { d.change(func() { d.nodes[2].State, d.job = nodeState, job }) })
		time.AfterFunc(2*time.Minute, func() { d.change(func() { d.nodes = append(d.nodes, worker("c", 0), worker("d", 0)) }) })
		for range 2 {
			placements, err := p.PlaceNodes(t.Context(), r)
			if err != nil {
				t.Fatal(err)
			}
			for _, placement := range placements {
				placement.Kill()
				<-placement.Ended()
			}
		}
		if got := d.submitted["run-a2-n1"].Resources; got["node:c"]+got["node:d"] == 0 {
			t.Errorf("node 1 of the second attempt is pinned to %v, want a new node", got)
		}
	})
}

func TestPendingJobEndsWithItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d, _ := newPlacer(node{ID: "a", State: "DEAD"})
		d.job = `{"status":"PENDING"}`
		placement := watchJob(p.Client, "x", "a")
		time.AfterFunc(time.Minute, placement.Kill)
		<-placement.Ended()
		if how, _ := placement.How(); !strings.HasSuffix(how, "lost its node") {
			t.Error(how)
		}
	})
}

func TestFailedSubmissionStopsAllAgents(t *testing.T) {
	p, d, r := newPlacer(worker("a", 4), worker("b", 4))
	d.reject = "run-a1-n1"
	_, err := p.PlaceNodes(t.Context(), r)
	if want := "submitting the agent of node 1 (b) to Ray: HTTP 500: RuntimeError: no agent"; fmt.Sprint(err) != want || len(d.stopped) != 2 {
		t.Errorf("error %q and stops %q, want %q and two stops", err, d.stopped, want)
	}
}

func TestPlacementSurvivesOutageAndReportsEnd(t *testing.T) {
	for final, want := range map[string]string{
		`{"status":"SUCCEEDED"}`:                                             "exited with code 0 false",
		`{"status":"STOPPED"}`:                                               "was stopped through Ray false",
		`{"status":"FAILED","driver_exit_code":-9}`:                          "was killed by signal 9 false",
		`{"status":"FAILED","message":"node died"}`:                          "failed in Ray (node died) false",
		`{"status":"FAILED","driver_exit_code":6,"message":"logs:\nlost\n"}`: "exited with code 6 (lost) true",
	} {
		synctest.Test(t, func(t *testing.T) {
			p, d, _ := newPlacer()
			placement := watchJob(p.Client, "x", "a")
			for i, job := range []string{`{"status":"PENDING"}`, `{"status":"RUNNING"}`, "", final} {
				d.change(func() { d.job = job })
				if time.Sleep(time.Minute); placement.Running() != (i > 0) {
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
