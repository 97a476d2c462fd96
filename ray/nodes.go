package ray

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/text"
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
}

// actor is a Ray actor. Every job's resources are held by one.
type actor struct {
	NodeID    string             `json:"node_id"`
	Resources map[string]float64 `json:"required_resources"`
}

// clusterState is all nodes, dead ones included, and the live actors.
type clusterState struct {
	nodes  []node
	actors []actor
}

func (c *Client) state(ctx context.Context) (s clusterState, err error) {
	if s.nodes, err = list[node](ctx, c, "nodes", ""); err == nil {
		s.actors, err = list[actor](ctx, c, "actors", "&filter_keys=state&filter_predicates=%3D&filter_values=ALIVE")
	}
	return s, err
}

// nodeDied reports whether Ray is known to have lost a node.
func (c *Client) nodeDied(ctx context.Context, id string) bool {
	nodes, _ := list[node](ctx, c, "nodes", "")
	return slices.ContainsFunc(nodes, func(n node) bool { return n.ID == id && n.State == "DEAD" })
}

// list queries the state API which, unlike the dashboard's summaries, is not cached.
func list[T any](ctx context.Context, c *Client, kind, filter string) ([]T, error) {
	var reply struct {
		Data struct{ Result struct{ Result []T } }
	}
	if err := c.call(ctx, http.MethodGet, "/api/v0/"+kind+"?detail=1&limit=10000"+filter, nil, &reply); err != nil {
		return nil, fmt.Errorf("listing Ray's %s at %s: %w", kind, c.Address, err)
	}
	return reply.Data.Result.Result, nil
}

// hasGPUs includes dead nodes, so that a run waits for replacement pods instead
// of falling back to the head's CPUs.
func (s clusterState) hasGPUs() bool {
	return slices.ContainsFunc(s.nodes, func(n node) bool { return n.Total[gpu] > 0 })
}

// used returns how much of a resource actors hold, by node ID.
func (s clusterState) used(resource string) map[string]float64 {
	used := map[string]float64{}
	for _, a := range s.actors {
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

// demand is a number of nodes with an amount of one resource free on each.
type demand struct {
	nodes, amount int
	resource      string
}

func (d demand) perNode() string { return text.Count(d.amount, d.resource) }

// choose returns nodes that meet the demand, in a stable order with the head
// last, or an error that says what is missing.
func (s clusterState) choose(d demand) ([]node, error) {
	var workers, head []node
	var busy, small int
	used := s.used(d.resource)
	for _, n := range s.nodes {
		switch total := n.Total[d.resource]; {
		case n.State != "ALIVE" || total == 0:
		case total < float64(d.amount):
			small++
		case total-used[n.ID] < float64(d.amount):
			busy++
		case n.Head:
			head = append(head, n)
		default:
			workers = append(workers, n)
		}
	}
	slices.SortFunc(workers, func(a, b node) int { return cmp.Compare(a.IP, b.IP) })
	free := append(workers, head...)
	if len(free) >= d.nodes {
		return free[:d.nodes], nil
	}
	missing := fmt.Sprintf("need %s with %s, found %d", text.Count(d.nodes, "node"), d.perNode(), len(free))
	if busy > 0 {
		missing += fmt.Sprintf(", plus %d in use by other jobs", busy)
	}
	if small > 0 {
		missing += fmt.Sprintf(", plus %d with too few %ss", small, d.resource)
	}
	return nil, errors.New(missing)
}
