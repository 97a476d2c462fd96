// Package fallback chooses slower settings after a fault of the GPUs, so that a job can finish within its
// allocation. It changes only what the user left open, and starts no process.
package fallback

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/record"
)

// The values of record.Fallback.Kind.
const (
	Graphs   = "graphs"
	Memory   = "memory"
	Overlap  = "overlap"
	Pipeline = "pipeline"
	// Drafts is taken only if no other fallback is possible, because each of the others also turns drafts off.
	Drafts = "drafts"
	// PeerAccess and NVLS set a variable of NCCL; see Workarounds.
	PeerAccess = "peer_access"
	NVLS       = "nvls"
)

// Hang is the Fault.Kind of a collective's timeout or a sticky error. The others are Graphs, Memory,
// PeerAccess and NVLS.
const Hang = "hang"

const (
	memoryStep     = 1 << 30
	maxMemorySteps = 2
	auto           = "auto"
)

// Fault is what a rank on a GPU reports.
type Fault struct{ Kind, Error string }

// List has a run's fallbacks, in order.
type List []record.Fallback

func (l List) count(kinds ...string) (n int) {
	for _, f := range l {
		if slices.Contains(kinds, f.Kind) {
			n++
		}
	}
	return n
}

// Apply changes the keys that are still open, and takes them out of the search for a plan.
func (l List) Apply(s *config.Scaling, free *predict.Setting) {
	if len(l) > l.count(PeerAccess, NVLS) {
		s.Speculation = "off"
	}
	if l.count(Graphs) > 0 && s.Graphs == auto {
		s.Graphs = "off"
	}
	if l.count(Overlap) > 0 && s.Sharding.Overlap == auto {
		s.Sharding.Overlap, *free = "basic", *free&^predict.Overlap
	}
}

// Restrict narrows the search for a plan.
func (l List) Restrict(p *autoplan.Problem) {
	if p.Memory.GPU > 0 {
		p.Memory.Withheld, p.AvoidPipeline = int64(l.count(Memory))*memoryStep, l.count(Pipeline) > 0
	}
}

// Outdates reports whether a plan that was chosen under the earlier fallbacks must be chosen again.
func (l List) Outdates(earlier List) bool {
	return l.count(Memory, Pipeline) > earlier.count(Memory, Pipeline)
}

// ForGraphs returns the fallback for a refused graph, unless l has it.
func (l List) ForGraphs(cause string) List {
	if l.count(Graphs) > 0 {
		return nil
	}
	return List{{Kind: Graphs, Change: "scaling.graphs: off", Error: cause}}
}

// Watch follows the faults and the progress of a run's attempts.
type Watch struct {
	Drafting bool // the current attempt's plan has drafts
	// Variables are the NAME=value entries of the Workarounds taken. They concern this machine, so unlike other
	// fallbacks they do not pass to a resumed run, which may have a healthy one.
	Variables []string

	fault    Fault // that ended the current attempt
	hangs    int   // since the last progress
	furthest int   // step
}

// Fault records one of the current attempt. A rank that runs out of memory can make its peers hang.
func (w *Watch) Fault(f Fault) {
	if w.fault.Kind == "" || w.fault.Kind == Hang && f.Kind != Hang || w.fault.Kind != Memory && f.Kind == Memory {
		w.fault = f
	}
}

// Step records a completed step. One that an earlier attempt completed is no progress.
func (w *Watch) Step(step int) {
	if step > w.furthest {
		w.furthest, w.hangs = step, 0
	}
}

// Reply records a finished reply.
func (w *Watch) Reply() { w.hangs = 0 }

// End ends a failed attempt that had this strategy, and returns the fallbacks for the next, if any.
// isFailure is false if that restart does not count toward run.failure.max_failures.
func (w *Watch) End(taken List, s config.Scaling, strategy string) (next List, isFailure bool) {
	fault, chosen := w.fault, s.Sharding.Strategy == fsdp.AutoStrategy
	w.fault = Fault{}
	if around, ok := Workarounds[fault.Kind]; ok && !slices.Contains(w.Variables, around.Variable) {
		w.Variables = append(w.Variables, around.Variable)
		return List{{Kind: fault.Kind, Change: around.Variable, Error: fault.Error}}, false
	}
	if n := taken.count(Memory); fault.Kind == Memory && chosen && n < maxMemorySteps {
		return List{{Kind: Memory, Change: fmt.Sprintf("a plan with %d GiB less GPU memory", n+1), Error: fault.Error}}, false
	} else if fault.Kind == Memory {
		next = w.withoutDrafts(taken, fault)
		return next, next == nil
	} else if fault.Kind != Hang {
		return nil, true
	}
	if w.hangs++; w.hangs == 1 { // it may be a passing fault of the network
		return nil, true
	}
	if s.Graphs == auto {
		next = taken.ForGraphs(fault.Error)
	}
	if s.Sharding.Overlap == auto && s.Workers > 1 && taken.count(Overlap) == 0 {
		next = append(next, record.Fallback{Kind: Overlap, Change: "scaling.sharding.overlap: basic", Error: fault.Error})
	}
	if next == nil && chosen && strategy == string(fsdp.Pipeline) && taken.count(Pipeline) == 0 {
		next = List{{Kind: Pipeline, Change: "a plan without the pipeline, if one fits", Error: fault.Error}}
	}
	if next == nil {
		next = w.withoutDrafts(taken, fault)
	}
	return next, true
}

// withoutDrafts returns the fallback that only turns drafts off, if the attempt had any.
func (w *Watch) withoutDrafts(taken List, fault Fault) List {
	if !w.Drafting || taken.count(Drafts) > 0 {
		return nil
	}
	return List{{Kind: Drafts, Change: autoplan.SpeculationKey + ": off", Error: fault.Error}}
}
