package ray

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/launcher"
)

type resources = map[string]float64

// fakeDashboard answers in process, so that tests can use a fake clock. It starts a job on
// the first node that fits. The tests in e2e/ray run the same code against real Ray.
type fakeDashboard struct {
	sync.Mutex
	clusterState
	tasks       map[string]resources // by node ID; only the scheduler sees them
	jobs        []*fakeJob           // sorted by ID
	reply       *string              // if set, the JSON state of every job; empty is an outage
	reject      string               // submission ID
	noSelectors bool
	lostStarts  int // this many jobs are scheduled on a lost node
	stopped     []string
}

type fakeJob struct {
	jobDetails
	spec      JobSpec
	excluded  []string
	submitted time.Time
}

func (j *fakeJob) resources() resources {
	all := resources{cpu: float64(j.spec.CPUs), gpu: float64(j.spec.GPUs)}
	maps.Copy(all, j.spec.Resources)
	return all
}

func (d *fakeDashboard) change(f func()) { d.Lock(); defer d.Unlock(); f() }

func (d *fakeDashboard) job(id string) *fakeJob {
	return d.jobs[slices.IndexFunc(d.jobs, func(j *fakeJob) bool { return j.spec.ID == id })]
}

func (d *fakeDashboard) wantStopped(t *testing.T, ids ...string) {
	t.Helper()
	d.change(func() {
		if got := slices.Sorted(slices.Values(d.stopped)); !slices.Equal(got, ids) {
			t.Errorf("stopped %q, want %q", got, ids)
		}
	})
}

func (d *fakeDashboard) fits(job *fakeJob, n node) bool {
	for name, amount := range job.resources() {
		free := n.Total[name] - d.tasks[n.ID][name]
		if name == "node:"+n.IP || strings.HasPrefix(name, runResourcePrefix) {
			free = 1
		}
		for _, other := range d.jobs {
			if other.Status == Running && other.NodeID == n.ID {
				free -= other.resources()[name]
			}
		}
		if amount > free {
			return false
		}
	}
	return n.alive() && !slices.Contains(job.excluded, n.ID)
}

func (d *fakeDashboard) schedule() {
	for _, job := range d.jobs {
		i := slices.IndexFunc(d.nodes, func(n node) bool { return d.fits(job, n) })
		switch {
		case job.Status != Pending:
		case i >= 0 && slices.Contains(d.stopped, job.spec.ID):
			job.Status = Stopped
		case i >= 0 && d.lostStarts > 0:
			d.lostStarts--
			job.Status, job.ErrorType = Failed, supervisorDiedError
		case i >= 0:
			job.Status, job.NodeID = Running, d.nodes[i].ID
		case time.Since(job.submitted) > 900*time.Second:
			job.Status, job.ErrorType = Failed, startTimeoutError
		}
	}
}

func (d *fakeDashboard) submit(w http.ResponseWriter, r *http.Request) {
	var request struct {
		JobSpec
		Selector map[string]string `json:"entrypoint_label_selector"`
	}
	json.NewDecoder(r.Body).Decode(&request)
	switch {
	case request.ID == d.reject:
		http.Error(w, "Traceback:\n  File x\nRuntimeError: no agent\n.", http.StatusInternalServerError)
	case d.noSelectors && request.Selector != nil:
		http.Error(w, "TypeError: got an unexpected keyword argument 'entrypoint_label_selector'", http.StatusBadRequest)
	default:
		job := &fakeJob{spec: request.JobSpec, submitted: time.Now()}
		job.Status = Pending
		job.excluded = strings.Split(strings.TrimSuffix(strings.TrimPrefix(request.Selector["ray.io/node-id"], "!in("), ")"), ",")
		d.jobs = append(d.jobs, job)
		slices.SortFunc(d.jobs, func(a, b *fakeJob) int { return strings.Compare(a.spec.ID, b.spec.ID) })
		fmt.Fprintf(w, `{"submission_id":%q}`, request.ID)
	}
}

func (d *fakeDashboard) RoundTrip(r *http.Request) (*http.Response, error) {
	d.Lock()
	defer d.Unlock()
	w := httptest.NewRecorder()
	list := func(items any) {
		text, _ := json.Marshal(items)
		fmt.Fprintf(w, `{"result":true,"data":{"result":{"result":%s}}}`, text)
	}
	id, stop := strings.CutSuffix(strings.TrimPrefix(r.URL.Path, "/api/jobs/"), "/stop")
	switch {
	case r.URL.Path == "/api/v0/nodes":
		list(d.nodes)
	case r.URL.Path == "/api/v0/actors":
		actors := slices.Clone(d.actors)
		for _, job := range d.jobs {
			if job.Status == Running {
				actors = append(actors, actor{job.NodeID, job.resources(), alive})
			}
		}
		list(actors)
	case id == "":
		d.submit(w, r)
	case stop:
		d.stopped = append(d.stopped, id)
		w.WriteString(`{"stopped":true}`)
	case d.reply != nil && *d.reply == "":
		return nil, errors.New("connection refused")
	case d.reply != nil:
		w.WriteString(*d.reply)
	default:
		d.schedule()
		json.NewEncoder(w).Encode(d.job(id).jobDetails)
	}
	return w.Result(), nil
}

func worker(ip string, gpus float64) node {
	return node{ID: ip, IP: ip, State: alive, Total: resources{cpu: 40, gpu: gpus}}
}

var head = node{ID: "0", IP: "0", State: alive, Head: true, Total: resources{cpu: 4}}

func newPlacer(nodes ...node) (*Placer, *fakeDashboard, launcher.Request) {
	d := &fakeDashboard{nodes: nodes}
	p := &Placer{Client: &Client{HTTP: &http.Client{Transport: d}}, ID: "run", Entrypoint: "agent"}
	return p, d, launcher.Request{Nodes: 2, RanksPerNode: 4, Environment: func(i int) []string { return []string{fmt.Sprint("JOIN=t=", i)} }}
}
