package ray

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Ray's names of resources.
const (
	cpu = "CPU"
	gpu = "GPU"
)

type node struct {
	ID    string             `json:"node_id"`
	IP    string             `json:"node_ip"`
	Head  bool               `json:"is_head_node"`
	State string             `json:"state"`
	Total map[string]float64 `json:"resources_total"`

	avoid bool // set by the placer
}

// alive is the state of a working node, and of an actor that has started.
const alive = "ALIVE"

func (n node) alive() bool { return n.State == alive }

// actor is a Ray actor. Every job's resources are held by one.
type actor struct {
	NodeID    string             `json:"node_id"`
	Resources map[string]float64 `json:"required_resources"`
	State     string             `json:"state"`
}

// clusterState is all nodes, dead ones included, and the live and pending actors.
type clusterState struct {
	nodes  []node
	actors []actor
}

func (c *Client) state(ctx context.Context) (s clusterState, err error) {
	if s.nodes, err = c.list[node](ctx, "nodes", ""); err == nil {
		s.actors, err = c.list[actor](ctx, "actors", "&filter_keys=state&filter_predicates=!%3D&filter_values=DEAD")
	}
	return s, err
}

// node returns the node with this ID, or the zero node.
func (s clusterState) node(id string) node {
	if i := slices.IndexFunc(s.nodes, func(n node) bool { return n.ID == id }); i >= 0 {
		return s.nodes[i]
	}
	return node{}
}

// list queries the state API which, unlike the dashboard's summaries, is not cached.
func (c *Client) list[T any](ctx context.Context, kind, filter string) ([]T, error) {
	var reply struct {
		Data struct{ Result *struct{ Result []T } }
	}
	err := c.call(ctx, http.MethodGet, "/api/v0/"+kind+"?detail=1&limit=10000"+filter, nil, &reply)
	if err == nil && reply.Data.Result == nil {
		err = errors.New("the response has no list")
	}
	if err != nil {
		return nil, fmt.Errorf("listing Ray's %s at %s: %w", kind, c.Address, err)
	}
	return reply.Data.Result.Result, nil
}

// hasGPUs includes dead nodes, so that a run waits for replacement pods instead
// of falling back to the head's CPUs.
func (s clusterState) hasGPUs() bool {
	return slices.ContainsFunc(s.nodes, func(n node) bool { return n.Total[gpu] > 0 })
}

// HasGPUs reports whether any node that has joined the cluster has a GPU.
func (c *Client) HasGPUs(ctx context.Context) (bool, error) {
	nodes, err := c.list[node](ctx, "nodes", "")
	return clusterState{nodes: nodes}.hasGPUs(), err
}

// used returns how much of a resource actors hold, by node ID, apart from the actors that
// hold the resource named own. Ray's scheduler also counts tasks and placement groups.
func (s clusterState) used(resource, own string) map[string]float64 {
	used := map[string]float64{}
	for _, a := range s.actors {
		if a.State != alive || a.Resources[own] > 0 {
			continue
		}
		// In a placement group the same amount appears under several names.
		held := a.Resources[resource]
		for name, amount := range a.Resources {
			if strings.HasPrefix(name, resource+"_group_") {
				held = max(held, amount)
			}
		}
		used[a.NodeID] += held
	}
	return used
}

// waitingRuns returns the Placer.ID of each agent that has not started.
func (s clusterState) waitingRuns() (ids []string) {
	for _, a := range s.actors {
		for name := range a.Resources {
			if id, ok := strings.CutPrefix(name, runResourcePrefix); ok && a.State != alive {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// demand is a number of nodes with an amount of one resource free on each.
type demand struct {
	nodes, amount int
	resource      string
	note          string // explains a choice of resource that the user may not expect
}

func (d demand) perNode() string { return text.Count(d.amount, d.resource) }

func (d demand) String() string {
	return fmt.Sprintf("need %s with %s", text.Count(d.nodes, "node"), d.perNode())
}

// offer is what the cluster appears to have for a demand.
type offer struct {
	free        []node // sorted by address, with the head last
	busy, small int
	head        string // its ID, if it is large enough
}

func (o offer) suitable() int { return len(o.free) + o.busy }

// offer sorts the nodes. own is as for used.
func (s clusterState) offer(d demand, own string) (o offer) {
	var head []node
	used := s.used(d.resource, own)
	for _, n := range s.nodes {
		total := n.Total[d.resource]
		switch {
		case !n.alive() || n.avoid || total == 0:
			continue
		case total < float64(d.amount):
			o.small++
			continue
		case total-used[n.ID] < float64(d.amount):
			o.busy++
		case n.Head:
			head = append(head, n)
		default:
			o.free = append(o.free, n)
		}
		if n.Head {
			o.head = n.ID
		}
	}
	slices.SortFunc(o.free, func(a, b node) int { return cmp.Compare(a.IP, b.IP) })
	o.free = append(o.free, head...)
	return o
}

// excluded returns the IDs of the nodes that the agent of node i must not take: the head if
// enough workers are free and, if the run needs all suitable nodes, those meant for its
// other agents, so that nodes are numbered by address.
func (o offer) excluded(i int, d demand) (ids []string) {
	free := o.free
	if workers := slices.DeleteFunc(slices.Clone(free), func(n node) bool { return n.Head }); len(workers) >= d.nodes && o.head != "" {
		free, ids = workers, []string{o.head}
	}
	for j, n := range free {
		if j != i && len(free) == d.nodes && o.busy == 0 {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// describe says what is missing.
func (o offer) describe(d demand) string {
	missing := fmt.Sprintf("%s, found %d", d, len(o.free))
	if o.busy > 0 {
		missing += fmt.Sprintf(", plus %d in use by other jobs", o.busy)
	}
	if o.small > 0 {
		missing += fmt.Sprintf(", plus %d with too few %ss", o.small, d.resource)
	}
	if d.note != "" && d.resource == gpu {
		missing += " (for CPU workers, set scaling.device: cpu)"
	}
	return missing
}
