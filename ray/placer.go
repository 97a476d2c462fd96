package ray

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/launcher"
)

const (
	pollInterval     = 500 * time.Millisecond
	reminderInterval = 30 * time.Second // between identical status lines
	// drainTimeout is how long a restart avoids an evicted node, which Ray still lists as
	// alive while its pod shuts down.
	drainTimeout = 2 * time.Minute
)

// Placer is a [launcher.ClusterPlacer] that runs each agent as a Ray job pinned
// to its own node. The Jobs API has no gang scheduling, so the placer submits
// nothing until enough nodes are free. It serves one run, whose attempts call
// PlaceNodes one after another.
type Placer struct {
	Client     *Client
	ID         string // prefix of the agents' submission IDs; must be unique in the cluster
	Entrypoint string // shell command that starts an agent
	RuntimeEnv RuntimeEnv
	// Device is the value of scaling.device: "cpu" reserves CPUs, "auto" or ""
	// reserves GPUs if the cluster has any, and all others reserve a GPU per rank.
	Device      string
	CPUsPerRank int // reserved when GPUs are not; 0 means 1

	attempts  int
	previous  []agentJob           // the last attempt's jobs that may still be running
	avoidHead bool                 // the first attempt used only workers, so a restart waits for new ones
	evicted   map[string]time.Time // by node ID
}

type agentJob struct{ id, nodeID string }

// PlaceNodes waits for nodes until ctx ends, then submits the agents. The
// placements outlive ctx. After an error, all submitted jobs were asked to stop.
func (p *Placer) PlaceNodes(ctx context.Context, r launcher.Request) ([]launcher.Placement, error) {
	if r.Status == nil {
		r.Status = func(string) {}
	}
	nodes, d, err := p.waitForNodes(ctx, r)
	if err != nil {
		return nil, err
	}
	if p.attempts++; p.attempts == 1 {
		p.evicted = map[string]time.Time{}
		p.avoidHead = !slices.ContainsFunc(nodes, isHead)
	}
	placements, errs := make([]launcher.Placement, len(nodes)), make([]error, len(nodes))
	var submits sync.WaitGroup
	for i, n := range nodes {
		spec := p.agentSpec(fmt.Sprintf("%s-a%d-n%d", p.ID, p.attempts, i), n, d, r.Environment(i))
		p.previous = append(p.previous, agentJob{spec.ID, n.ID})
		r.Status(fmt.Sprintf("node %d: reserving %s on %s as Ray job %s", i, d.perNode(), n.IP, spec.ID))
		submits.Go(func() {
			if err := p.Client.Submit(ctx, spec); err != nil {
				errs[i] = fmt.Errorf("submitting the agent of node %d (%s) to Ray: %w", i, n.IP, err)
			}
			// A request that failed may still have created the job.
			placements[i] = watchJob(p.Client, spec.ID, n.ID)
		})
	}
	submits.Wait()
	if err := errors.Join(errs...); err != nil {
		for _, placement := range placements {
			placement.Kill()
		}
		for _, placement := range placements {
			<-placement.Ended()
		}
		return nil, err
	}
	return placements, nil
}

func (p *Placer) waitForNodes(ctx context.Context, r launcher.Request) ([]node, demand, error) {
	missing := "no response from the Ray dashboard at " + p.Client.Address
	var reported time.Time
	for {
		state, err := p.candidates(ctx)
		if err == nil {
			d := p.demand(r, state)
			var nodes []node
			if nodes, err = state.choose(d); err == nil {
				return nodes, d, nil
			}
		}
		if code := statusCode(err); code == http.StatusUnauthorized || code == http.StatusForbidden {
			return nil, demand{}, exit.User(err)
		}
		if ctx.Err() == nil && (err.Error() != missing || time.Since(reported) >= reminderInterval) {
			missing, reported = err.Error(), time.Now()
			r.Status("waiting for nodes: " + missing)
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return nil, demand{}, context.Cause(ctx)
			}
			return nil, demand{}, fmt.Errorf("timed out waiting for nodes: %s; add workers, change scaling.nodes and scaling.num_workers, or raise run.processes.start_within", missing)
		}
	}
}

// candidates returns the cluster's state once the last attempt's agents have ended.
// Ray lists a lost node as alive for up to a minute, and its job as running for
// just as long.
func (p *Placer) candidates(ctx context.Context) (clusterState, error) {
	for ; len(p.previous) > 0; p.previous = p.previous[1:] {
		switch job, err := p.Client.Job(ctx, p.previous[0].id); {
		case err != nil && statusCode(err) != http.StatusNotFound:
			return clusterState{}, fmt.Errorf("querying Ray job %s: %w", p.previous[0].id, err)
		case job.Status == Running:
			return clusterState{}, fmt.Errorf("job %s of the last attempt has not yet ended in Ray", p.previous[0].id)
		case job.Status == Failed && job.ExitCode != nil && *job.ExitCode == exit.Terminated:
			p.evicted[p.previous[0].nodeID] = time.Now()
		}
	}
	state, err := p.Client.state(ctx)
	for i, n := range state.nodes {
		if time.Since(p.evicted[n.ID]) < drainTimeout {
			state.nodes[i].State = "DRAINING"
		}
	}
	if p.avoidHead {
		state.nodes = slices.DeleteFunc(state.nodes, isHead)
	}
	return state, err
}

func isHead(n node) bool { return n.Head }

func (p *Placer) demand(r launcher.Request, state clusterState) demand {
	if auto := p.Device == "" || p.Device == "auto"; p.Device == "cpu" || auto && !state.hasGPUs() {
		return demand{r.Nodes, r.RanksPerNode * max(p.CPUsPerRank, 1), cpu}
	}
	return demand{r.Nodes, r.RanksPerNode, gpu}
}

func (p *Placer) agentSpec(id string, n node, d demand, environment []string) JobSpec {
	env := map[string]string{}
	maps.Copy(env, p.RuntimeEnv.EnvVars)
	for _, assignment := range environment {
		name, value, _ := strings.Cut(assignment, "=")
		env[name] = value
	}
	// Only Placement.Kill stops the job, after the launcher's own grace period.
	env["RAY_JOB_STOP_WAIT_TIME_S"] = "1"
	spec := JobSpec{
		ID: id, Entrypoint: p.Entrypoint,
		RuntimeEnv: RuntimeEnv{WorkingDir: p.RuntimeEnv.WorkingDir, EnvVars: env},
		Resources:  map[string]float64{"node:" + n.IP: 0.001}, // only that node has this resource
	}
	if d.resource == gpu {
		spec.GPUs = d.amount
		env["GOFSDP_RESERVED_GPUS"] = strconv.Itoa(d.amount)
	} else {
		spec.CPUs = d.amount
	}
	return spec
}
