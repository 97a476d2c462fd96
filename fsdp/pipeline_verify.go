package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// verifyRing checks what verify cannot see in one stage's plan. Rank 0 does so for the whole ring.
func (p *Plan) verifyRing() error {
	if !p.usesRing() || p.Rank != 0 {
		return nil
	}
	plans, o := []*Plan{p}, p.Options
	for o.Rank = 1; o.Rank < p.stages(); o.Rank++ {
		peer, err := emitPlan(o, complete)
		if err != nil {
			return err
		}
		plans = append(plans, peer)
	}
	return verifyStages(plans)
}

// verifyStages checks that all stages run the same collectives, and the route of every micro-batch.
func verifyStages(plans []*Plan) error {
	want := plans[0].collectiveSequence()
	for stage, p := range plans[1:] {
		for i, got := range p.collectiveSequence() {
			if got != want[i] {
				return fmt.Errorf("fsdp: stage %d has %s where stage 0 has %s", 1+stage, got, want[i])
			}
		}
	}
	for k, prog := range plans[0].collectivePrograms() {
		if slices.ContainsFunc(prog.Steps, func(s Step) bool { return s.Cut == shiftCut }) {
			if err := verifyRoutes(plans, k); err != nil {
				return fmt.Errorf("fsdp: program %s: %w", prog.Name, err)
			}
		}
	}
	return nil
}

// collectivePrograms returns the programs that have a collective. A stage that trains nothing lacks some of the others.
func (p *Plan) collectivePrograms() []*Program {
	isCollective := func(s Step) bool {
		_, ok := s.Op.(collective.Op)
		return ok
	}
	return slices.DeleteFunc(p.Programs(), func(prog *Program) bool { return !slices.ContainsFunc(prog.Steps, isCollective) })
}

// collectiveSequence describes the plan's programs and collectives in order, and ends with a sentinel.
func (p *Plan) collectiveSequence() (list []string) {
	for _, prog := range p.collectivePrograms() {
		list = append(list, "the program "+prog.Name)
		for _, s := range prog.Steps {
			op, ok := s.Op.(collective.Op)
			if !ok {
				continue
			}
			t := device.Operands(op)[0].T
			text := fmt.Sprintf("the %s (%v, %d x %v)", collectiveName(op), s.Axis, t.Len, t.Type)
			if shift, ok := op.(*collective.Shift); ok {
				text += fmt.Sprintf(" by %d", shift.By)
			}
			list = append(list, text)
		}
	}
	return append(list, "the end of its plan")
}

// routeLabel says from which micro-batch an activation derives, and how far along its route. With L
// blocks, stop 0 is the lookup, 1 to L are the blocks, L+1 is the head, and the backward pass returns
// through the blocks to the lookup at 2L+2. What a split table gathers from all stages keeps the label
// of this stage's own rows, to which the result returns.
type routeLabel struct {
	home, stop int  // stop is −1 for the gathered inputs and the caches, which any block may read
	half       int  // 1 or 2 between ringBuilder.halve and join; otherwise 0
	sent       bool // it has left the stage of that stop
}

// routeTracer propagates routeLabels through one stage's program.
type routeTracer struct {
	plan    *Plan
	steps   []Step // not yet traced
	labels  map[device.Buf]routeLabel
	inputs  *collective.AllGather // of ringBuilder.gatherInputs
	halved  bool                  // the micro-batch has been halved
	reached []int                 // by home and half: the furthest stop on any stage
}

// verifyRoutes traces program k of all stages in lockstep, using only its data flow. Each micro-batch
// must make all stops of its route in order, and no operation may mix two micro-batches or halves.
func verifyRoutes(plans []*Plan, k int) error {
	n := len(plans)
	tracers, reached := make([]routeTracer, n), make([]int, 2*n)
	for stage, p := range plans {
		tracers[stage] = routeTracer{plan: p, steps: p.collectivePrograms()[k].Steps, labels: p.cacheLabels(), reached: reached}
	}
	for shifts := make([]*collective.Shift, n); ; {
		for stage := range tracers {
			var err error
			if shifts[stage], err = tracers[stage].traceTick(); err != nil {
				return fmt.Errorf("stage %d, %w", stage, err)
			}
		}
		if shifts[0] == nil {
			break
		}
		for stage, shift := range shifts {
			label, ok := tracers[stage].labels[shift.Data.Buf]
			if !ok {
				return fmt.Errorf("stage %d sends no micro-batch in the %s", stage, collectiveName(shift))
			}
			to := (stage + n + shift.By) % n
			label.sent = true
			tracers[to].labels[shifts[to].Out.Buf] = label
		}
	}
	last := plans[0].lastStop(plans[0].collectivePrograms()[k])
	if i := slices.IndexFunc(reached, func(stop int) bool { return stop != last }); i >= 0 {
		return fmt.Errorf("the micro-batch of stage %d makes %d of its %d stops", i/2, reached[i]+1, last+1)
	}
	return nil
}

// lastStop returns the stop at which prog's routes end.
func (p *Plan) lastStop(prog *Program) int {
	switch head := p.Model.Layers + 1; {
	case !p.isMicroBatch(prog):
		return head
	case p.reachesEmbedding():
		return 2 * head
	default:
		return 2*head - 1 - p.firstTrainedBlock()
	}
}

// traceTick traces the steps up to the next shift, and returns it, or nil at the program's end.
func (t *routeTracer) traceTick() (*collective.Shift, error) {
	for len(t.steps) > 0 {
		s := t.steps[0]
		t.steps = t.steps[1:]
		if shift, ok := s.Op.(*collective.Shift); ok {
			return shift, nil
		}
		if gather, ok := s.Op.(*collective.AllGather); ok && s.Cut == batchCut {
			t.inputs = gather
		} else if s.Cut == loadsCut || s.Cut == deepstackBackCut { // it carries values of all micro-batches
			continue
		} else if err := t.trace(s); err != nil {
			return nil, fmt.Errorf("%s, %s: %w", t.plan.Units[s.Unit].Name, s.Cut, err)
		}
	}
	return nil, nil
}

// trace checks the labels of a step's inputs, and labels its outputs.
func (t *routeTracer) trace(s Step) error {
	var label routeLabel
	operands, found := device.Operands(s.Op), false
	for _, o := range operands {
		switch in, ok := t.labelOf(*o.T); {
		case !ok || o.Access&device.Read == 0:
		case found && in.home != label.home:
			return fmt.Errorf("it mixes the micro-batches of stages %d and %d", label.home, in.home)
		case found && in.half != label.half:
			return fmt.Errorf("it mixes the halves of the micro-batch of stage %d", label.home)
		case !found || in.stop > label.stop || in.stop == label.stop && in.sent:
			label, found = in, true
		}
	}
	if !found {
		return nil
	}
	if label.stop >= 0 && (label.sent || !t.isStop(s, label)) {
		if label = (routeLabel{home: label.home, stop: label.stop + 1, half: label.half}); !t.isStop(s, label) {
			return fmt.Errorf("it is not the next stop, %d, of the micro-batch of stage %d", label.stop, label.home)
		}
	}
	for half := range 2 {
		at := &t.reached[2*label.home+half]
		if label.half == 1+half || !t.halved {
			*at = max(*at, label.stop)
		}
	}
	if c, ok := s.Op.(*device.Copy); ok && s.Cut == halvesCut {
		switch half := 1 + int(min(c.Src.Off+c.Dst.Off, 1)); label.half {
		case 0:
			label.half, t.halved = half, true
		case half:
			label.half = 0
		default:
			return fmt.Errorf("it swaps the halves of the micro-batch of stage %d", label.home)
		}
	}
	for _, o := range operands {
		if o.Access&device.Write != 0 && t.plan.Buffers[o.T.Buf-1].Kind == Activations {
			t.labels[o.T.Buf] = label
		}
	}
	return nil
}

// labelOf returns a tensor's label, unless it belongs to no micro-batch.
func (t *routeTracer) labelOf(x device.Tensor) (routeLabel, bool) {
	if t.inputs != nil && x.Buf == t.inputs.Data.Buf {
		size := t.inputs.Own.Bytes()
		label := routeLabel{home: int(x.Off / size), stop: -1}
		if t.halved {
			label.half = 2
			if slices.ContainsFunc(t.plan.Buffers[t.plan.in.IDs.Buf-1].fields, func(f field) bool { return f.at.Off == x.Off%size }) {
				label.half = 1
			}
		}
		return label, true
	}
	if t.plan.Buffers[x.Buf-1].Kind == Inputs {
		return routeLabel{home: t.plan.stage()}, true
	}
	label, ok := t.labels[x.Buf]
	return label, ok
}

// isStop reports whether a step of this stage belongs to the label's stop.
func (t *routeTracer) isStop(s Step, label routeLabel) bool {
	p := t.plan
	if unit := min(label.stop, 2*p.Model.Layers+2-label.stop); 1 <= unit && unit <= p.Model.Layers {
		return s.Unit == unit
	}
	return p.Units[s.Unit].kind != stageBlock && label.home == p.stage()
}
