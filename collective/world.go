package collective

import (
	"errors"
	"fmt"
	"slices"
)

// World describes a run's process groups and which ranks share memory. It is the same on all ranks.
type World struct {
	Ranks int
	// Sharing is the number of consecutive ranks that form a node and read each other's memory. If it
	// is 1, all groups use TCP.
	Sharing int
	Groups  [][]int // each lists two or more ranks in increasing order
}

// Check returns all errors in the world's configuration.
func (w World) Check() error {
	if w.Ranks < 1 || w.Sharing < 1 || w.Ranks%w.Sharing != 0 {
		return fmt.Errorf("collective: cannot divide %d ranks into nodes of %d", w.Ranks, w.Sharing)
	}
	var errs []error
	for i, g := range w.Groups {
		ordered := len(g) > 1
		for p, r := range g {
			ordered = ordered && r >= 0 && r < w.Ranks && (p == 0 || g[p-1] < r)
		}
		if !ordered {
			errs = append(errs, fmt.Errorf("collective: group %d of ranks %v: want several of the %d ranks in increasing order", i, g, w.Ranks))
			continue
		}
		byNode := w.splitByNode(g)
		for _, ranks := range byNode {
			if len(ranks) != len(byNode[0]) {
				errs = append(errs, fmt.Errorf("collective: group %d of ranks %v is spread unevenly over nodes of %d ranks: %v", i, g, w.Sharing, byNode))
				break
			}
		}
	}
	return errors.Join(errs...)
}

// splitByNode splits a group's ranks by the node that they are on.
func (w World) splitByNode(group []int) (byNode [][]int) {
	for i, r := range group {
		if i == 0 || r/w.Sharing != group[i-1]/w.Sharing {
			byNode = append(byNode, nil)
		}
		byNode[len(byNode)-1] = append(byNode[len(byNode)-1], r)
	}
	return byNode
}

// localMembers returns the node-local indices of the group's members on rank's node, or nil if
// there are fewer than two.
func (w World) localMembers(group []int, rank int) (localRanks []int) {
	for _, r := range group {
		if r/w.Sharing == rank/w.Sharing {
			localRanks = append(localRanks, r%w.Sharing)
		}
	}
	if len(localRanks) < 2 {
		return nil
	}
	return localRanks
}

// interNodeGroup returns the ranks that rank talks to over TCP within group, including itself: on
// each node, the member at the same position. It returns nil if the group is on one node or rank is
// not a member.
func (w World) interNodeGroup(group []int, rank int) (ranks []int) {
	byNode := w.splitByNode(group)
	if len(byNode) == 1 {
		return nil
	}
	for _, mine := range byNode {
		if index := slices.Index(mine, rank); index >= 0 {
			for _, theirs := range byNode {
				ranks = append(ranks, theirs[index])
			}
		}
	}
	return ranks
}

// spansNodes reports whether any group spans several nodes, and thus needs TCP.
func (w World) spansNodes() bool {
	return slices.ContainsFunc(w.Groups, func(g []int) bool { return len(w.splitByNode(g)) > 1 })
}
