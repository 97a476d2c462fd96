package bench

import (
	"context"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// Member is one rank's process in a multi-rank benchmark.
type Member struct {
	Rank int
	// Device is this rank's CPU threads or its GPU. The other ranks can read its Shared
	// memory.
	Device device.Device
	Ends   []collective.Comm // this rank's communicator for each of Meshes.Groups; nil if it is not in the group
	// Meet is a barrier across all ranks of the run. Waiting ranks must not use CPU time,
	// which would disturb the ranks that are measuring.
	Meet func(ctx context.Context) error
	// Report sends this rank's measurements to the caller.
	Report func(Sample) error
	// Log prints a progress line before each case. Only rank 0 calls it.
	Log func(format string, args ...any)
}

// Sample holds one rank's measurements of one case. A case may be split over several samples.
type Sample struct {
	Case     int       `json:"case"` // index of the case in the benchmark's settings
	Readings []Reading `json:"readings"`
	// Set for training steps only. Bytes is the memory that the rank's plan allocates. Memory
	// is the process's peak RSS from the end of the first step on, or 0 if unknown; on a GPU
	// it is the device memory allocated for this run of the case. Losses holds each step's
	// loss over all ranks.
	Bytes  int64     `json:"arena_bytes,omitempty"`
	Memory int64     `json:"peak_bytes,omitempty"`
	Losses []float64 `json:"losses,omitempty"`
}

// Reading is one timing, together with the hardware limit measured alongside it.
type Reading struct {
	Seconds float64 `json:"seconds"`
	// For a CPU collective, Limit is the seconds that this rank took to copy as many bytes as
	// it reads from its peers; for a GPU collective it is 0. For a training step it is the
	// rank's peak FLOP/s, averaged over measurements just before and after the step.
	Limit float64 `json:"limit"`
	// Cores is the fraction of a training step's time that this rank's threads were on-CPU. It
	// is 0 on a GPU.
	Cores float64 `json:"cores,omitempty"`
}

// readings returns one case's readings, indexed by rank. It fails unless each rank reported exactly n.
func readings(reported [][]Sample, ranks, caseIndex, n int) ([][]Reading, error) {
	all := make([][]Reading, ranks)
	for r := range all {
		for _, s := range reported[r] {
			if s.Case == caseIndex {
				all[r] = append(all[r], s.Readings...)
			}
		}
		if len(all[r]) != n {
			return nil, fmt.Errorf("bench: rank %d has reported %d of the %d measurements of case %d", r, len(all[r]), n, caseIndex)
		}
	}
	return all, nil
}

// Meshes lists the meshes of a benchmark. One set of processes serves them all, and a mesh
// of n ranks uses the first n. Cases can therefore be interleaved, so that machine noise
// affects them all equally.
type Meshes []fsdp.Mesh

// MeshesOf returns the meshes for the given rank counts. Each count n yields one node with
// n ranks and, if n is even and at least 4, two nodes with n/2 ranks each. A duplicate
// count or one below 1 is an error.
func MeshesOf(ranks ...int) (Meshes, error) {
	var all Meshes
	seen := map[int]bool{}
	for _, n := range ranks {
		if n < 1 || seen[n] {
			return nil, fmt.Errorf("ranks: %d in %v is less than 1 or a duplicate", n, ranks)
		}
		seen[n] = true
		all = append(all, fsdp.Mesh{Across: 1, Within: n})
		if n >= 4 && n%2 == 0 {
			all = append(all, fsdp.Mesh{Across: 2, Within: n / 2})
		}
	}
	return all, nil
}

// ParseMeshes parses the format that Meshes.String returns, such as "1x2,2x2".
func ParseMeshes(text string) (Meshes, error) {
	var all Meshes
	for part := range strings.SplitSeq(text, ",") {
		m, err := fsdp.ParseMesh(part)
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}

func (m Meshes) String() string {
	var parts []string
	for _, mesh := range m {
		parts = append(parts, mesh.String())
	}
	return strings.Join(parts, ",")
}

// World returns the number of processes that the largest mesh needs.
func (m Meshes) World() int {
	world := 1
	for _, mesh := range m {
		world = max(world, mesh.Size())
	}
	return world
}

// Groups lists the groups of all meshes, as fsdp.Mesh.Groups does for one.
func (m Meshes) Groups() (groups [][]int) {
	for _, mesh := range m {
		groups = append(groups, mesh.Groups()...)
	}
	return groups
}

// comms selects the i-th mesh's communicators from ends, which is laid out as Member.Ends.
func (m Meshes) comms(i int, ends []collective.Comm) fsdp.Comms {
	from := len(m[:i].Groups())
	return m[i].Comms(ends[from : from+len(m[i].Groups())])
}
