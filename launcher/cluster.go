package launcher

import "context"

// ClusterPlacer starts agents on machines that need not share files or an
// environment with the launcher.
type ClusterPlacer interface {
	// PlaceNodes waits for resources until ctx ends, starts one agent per node and
	// returns their placements in node order. The placements outlive ctx. After an
	// error no agent is left, and the run exits with the error's ExitCode(), or 3.
	PlaceNodes(ctx context.Context, r Request) ([]Placement, error)
}

// Request describes the agents that a run needs.
type Request struct {
	Nodes        int
	RanksPerNode int
	// Environment returns the NAME=value pairs to add to a node's agent. They hold
	// a single-use join token and no lasting secret.
	Environment func(node int) []string
	// Status prints a line for the user, such as the resources still missing.
	Status func(line string)
}
