package fsdp

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/collective"
)

// Axis is a dimension of the two-dimensional device mesh.
type Axis int

// The mesh axes: across nodes and within a node. Rank r has the coordinates (r / Mesh.Within, r mod
// Mesh.Within).
const (
	Across Axis = iota
	Within
)

func (a Axis) String() string { return [...]string{"across", "within"}[a] }

// Mesh is the number of ranks along each axis; the zero value is one rank.
type Mesh struct{ Across, Within int }

// Along returns the number of ranks along an axis.
func (m Mesh) Along(a Axis) int {
	if a == Across {
		return max(m.Across, 1)
	}
	return max(m.Within, 1)
}

// Size returns the number of ranks.
func (m Mesh) Size() int { return m.Along(Across) * m.Along(Within) }

// At returns a rank's coordinate along an axis.
func (m Mesh) At(rank int, a Axis) int {
	if a == Across {
		return rank / m.Along(Within)
	}
	return rank % m.Along(Within)
}

func (m Mesh) String() string { return fmt.Sprintf("%dx%d", m.Along(Across), m.Along(Within)) }

// Groups lists the mesh's process groups, each as its ranks in coordinate order. Every row or
// column of more than one rank appears twice: once for all-gathers and once for reductions. The
// list is the same on all ranks.
func (m Mesh) Groups() (groups [][]int) {
	for _, line := range m.axisGroups() {
		groups = append(groups, line.ranks, line.ranks)
	}
	return groups
}

// axisGroup is one row or column of the mesh: the ranks that differ only in their coordinate along
// axis.
type axisGroup struct {
	axis  Axis
	ranks []int
}

func (m Mesh) axisGroups() (all []axisGroup) {
	for _, axis := range []Axis{Across, Within} {
		if m.Along(axis) == 1 {
			continue
		}
		for other := range m.Size() / m.Along(axis) {
			l := axisGroup{axis: axis}
			for r := range m.Size() {
				if m.At(r, Across+Within-axis) == other {
					l.ranks = append(l.ranks, r)
				}
			}
			all = append(all, l)
		}
	}
	return all
}

// Comms arranges a rank's communicators by purpose and axis. ends has one entry for each of Groups,
// in that order, and is nil for the groups that the rank is not in.
func (m Mesh) Comms(ends []collective.Comm) (c Comms) {
	for i, l := range m.axisGroups() {
		if gather, reduce := ends[2*i], ends[2*i+1]; gather != nil {
			c.Gather[l.axis], c.Reduce[l.axis] = gather, reduce
		}
	}
	return c
}

// Strategy names how weights, gradients and optimizer state are sharded.
type Strategy string

// The sharding strategies, named as in PyTorch. The comments give the common equivalents.
const (
	NoShard         Strategy = "no_shard"          // DDP, ZeRO-0
	ShardOptimizer  Strategy = "shard_optimizer"   // ZeRO-1
	ShardGradOp     Strategy = "shard_grad_op"     // ZeRO-2
	FullShard       Strategy = "full_shard"        // FSDP, ZeRO-3
	HybridShard     Strategy = "hybrid_shard"      // HSDP: sharded within a node, replicated across nodes
	HybridFullShard Strategy = "hybrid_full_shard" // HFSDP: like HSDP, with optimizer state sharded over all ranks
	Pipeline        Strategy = "pipeline"          // a circular pipeline: ranks own whole blocks, and activations move
)

// placement describes how a flat vector is distributed along one mesh axis, like a DTensor
// placement in PyTorch.
type placement uint8

const (
	replicated  placement = iota // each rank has the full vector
	sharded                      // each rank has one contiguous shard
	partial                      // each rank has a full-size term of a sum that is not yet reduced
	singleOwner                  // one rank has the full vector, and the others nothing; see pipeline.go
)

// spread is a vector's placement along each mesh axis, indexed by Axis.
type spread [2]placement

// strategy gives the placements that define a sharding strategy. params is for the compute weights,
// and between for the gradients between micro-batches. end is for the fully reduced gradients, the
// master weights and the AdamW moments, which always share a placement.
type strategy struct{ params, between, end spread }

// strategies defines every Strategy. Plans follow from these placements alone, except that
// Pipeline has its own schedule, and its row applies only to frozen tables.
var strategies = func() map[Strategy]strategy {
	const r, s, p = replicated, sharded, partial
	return map[Strategy]strategy{ // each spread is {across nodes, within a node}
		NoShard:         {spread{r, r}, spread{p, p}, spread{r, r}},
		ShardOptimizer:  {spread{r, r}, spread{p, p}, spread{s, s}},
		ShardGradOp:     {spread{r, r}, spread{s, s}, spread{s, s}},
		FullShard:       {spread{s, s}, spread{s, s}, spread{s, s}},
		HybridShard:     {spread{r, s}, spread{p, s}, spread{r, s}},
		HybridFullShard: {spread{r, s}, spread{p, s}, spread{s, s}},
		Pipeline:        {spread{r, r}, spread{s, s}, spread{s, s}},
	}
}()

// Strategies lists the data-parallel strategies, starting with the least sharded. They accept every
// model and mesh, unlike Pipeline; see Options.CheckPipeline.
func Strategies() []Strategy {
	return []Strategy{NoShard, ShardOptimizer, ShardGradOp, FullShard, HybridShard, HybridFullShard}
}

func strategyNames() string {
	var names []string
	for _, s := range append(Strategies(), Pipeline) {
		names = append(names, string(s))
	}
	return strings.Join(names, ", ")
}

// row returns the placements of o's strategy, adjusted for its options and mesh.
func (o *Options) row() strategy {
	t := strategies[o.Strategy]
	if o.Strategy == "" {
		t = strategies[NoShard]
	}
	if o.KeepStepWeights {
		t.params = spread{replicated, replicated}
	}
	if o.LateReduce {
		t.between = spread{partial, partial}
	}
	if o.splitsTables() {
		t = strategies[FullShard] // but never gathered or reduced
	}
	return o.onMesh(t)
}

// onMesh replicates everything along an axis of size one, since there is nothing to shard or reduce.
func (o *Options) onMesh(t strategy) strategy {
	for _, a := range []Axis{Across, Within} {
		if o.Mesh.Along(a) == 1 {
			t.params[a], t.between[a], t.end[a] = replicated, replicated, replicated
		}
	}
	return t
}

// extent is a half-open range of elements in a unit's flat vector.
type extent struct{ from, to int }

func (e extent) len() int { return e.to - e.from }

// without returns the nonempty parts of e before and after inner, which it contains.
func (e extent) without(inner extent) []extent {
	return slices.DeleteFunc([]extent{{e.from, inner.from}, {inner.to, e.to}}, func(x extent) bool { return x.len() == 0 })
}

// has reports whether the placement is x along either axis.
func (sp spread) has(x placement) bool { return sp[Across] == x || sp[Within] == x }

// held returns this rank's range of a vector of length elements under placement sp. The vector is
// split within a node first and across nodes second, so that all-gathers in the opposite order work
// in place.
func (o *Options) held(length int, sp spread) extent {
	e := extent{0, length}
	for _, a := range []Axis{Within, Across} {
		if sp[a] == sharded {
			n := e.len() / o.Mesh.Along(a)
			e.from += o.Mesh.At(o.Rank, a) * n
			e.to = e.from + n
		}
	}
	return e
}

// finestShardIndex returns the index of a rank's shard in a vector that is sharded along both axes.
func (o *Options) finestShardIndex(rank int) int {
	return o.Mesh.At(rank, Within)*o.Mesh.Along(Across) + o.Mesh.At(rank, Across)
}
