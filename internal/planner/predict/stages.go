package predict

import (
	"math"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
)

// replay predicts prog, one of m.plan's programs. stages is m.plan.Stages(). They may lack generation's
// smaller passes, so prog must not be one of those, and its position differs from that in m.plan.
func (m *costModel) replay(stages []*fsdp.Plan, prog *fsdp.Program) Prediction {
	if strings.HasPrefix(prog.Name, "decode") || strings.HasPrefix(prog.Name, "prefill") {
		m = new(*m)
		m.generates = true
	}
	if len(stages) == 1 || len(prog.Steps) == 0 {
		return newTimeline(m, prog.Steps).run()
	}
	var timelines []*timeline
	for _, plan := range stages {
		own := programNamed(plan, prog.Name)
		if own == nil { // a sketch of spread blocks has some stages only for generation, and a stage may train nothing
			continue
		}
		model := *m
		model.plan = plan
		timelines = append(timelines, newTimeline(&model, own.Steps))
	}
	return runStages(timelines)
}

// programNamed returns nil if the plan has no such program, or one without steps.
func programNamed(plan *fsdp.Plan, name string) *fsdp.Program {
	for _, prog := range plan.Programs() {
		if prog.Name == name {
			return prog
		}
	}
	return nil
}

// runStages simulates the stages of a pipeline together. The busy and idle times of the result are
// means over the stages.
func runStages(stages []*timeline) (mean Prediction) {
	b := &barrier{stages: len(stages), arrived: map[fsdp.Stream][]*timeline{}}
	for _, t := range stages {
		t.barrier = b
		t.startAll()
	}
	for {
		first := stages[0]
		for _, t := range stages[1:] {
			if t.now+t.dt < first.now+first.dt {
				first = t
			}
		}
		if math.IsInf(first.dt, 1) {
			break
		}
		first.advance()
		first.startAll()
	}
	var end float64
	for _, t := range stages {
		mean.add(t.result(), 1/float64(len(stages)))
		end = max(end, t.now)
	}
	mean.Step, mean.Idle = end, mean.Idle+max(end-mean.Step, 0)
	return mean
}

// barrier holds each collective back until all stages have launched it. On each stream, all stages
// launch the same collectives in the same order.
type barrier struct {
	stages  int
	arrived map[fsdp.Stream][]*timeline
}

// arrive blocks the collective that t has just started on a stream. The last stage releases all.
func (b *barrier) arrive(t *timeline, s fsdp.Stream) {
	t.streams[s].blocked = true
	if b.arrived[s] = append(b.arrived[s], t); len(b.arrived[s]) < b.stages {
		return
	}
	for _, peer := range b.arrived[s] {
		// A peer's clock is at its latest event, so the rest of its wait becomes latency.
		wait, q := max(t.now-peer.now, 0), &peer.streams[s]
		if math.IsInf(peer.dt, 1) {
			peer.idle += wait
		}
		q.blocked, q.left.latency = false, q.left.latency+wait
		peer.dt, peer.users = peer.nextEvent()
	}
	b.arrived[s] = b.arrived[s][:0]
}
