// Package predict estimates a training step's duration by replaying its plan against a
// hardware profile, and searches for the fastest plan that fits in memory. It is
// deterministic, and knows neither configurations nor devices.
package predict

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// Prediction is the duration of one optimizer step, and the time for which each
// resource is busy during it, in seconds.
type Prediction struct {
	Step      float64 `json:"step_seconds"`
	Compute   float64 `json:"compute_seconds"` // the compute stream's kernels, if nothing else ran
	IntraNode float64 `json:"intra_node_seconds"`
	InterNode float64 `json:"inter_node_seconds"`
	Offload   float64 `json:"offload_seconds"` // the busier direction between GPU and host
	// Idle is the mean time for which a pipeline's stage only waits for other stages: the bubble.
	Idle float64 `json:"idle_seconds,omitempty"`
	// Rollout is the part of a GRPO step that generates, or its share of a rollout of several steps. The other fields include it.
	Rollout float64 `json:"rollout_seconds,omitempty"`
	// Waiting is the part of Rollout in which all of an agent's episodes wait for their environments.
	Waiting float64 `json:"waiting_seconds,omitempty"`
}

// add adds n times q.
func (p *Prediction) add(q Prediction, n float64) {
	p.Step += n * q.Step
	p.Compute += n * q.Compute
	p.IntraNode += n * q.IntraNode
	p.InterNode += n * q.InterNode
	p.Offload += n * q.Offload
	p.Idle += n * q.Idle
	p.Waiting += n * q.Waiting
}

// FormatSeconds prints a predicted time with three digits, or in whole seconds if it has more.
func FormatSeconds(seconds float64) string {
	if seconds >= 100 {
		return fmt.Sprintf("%.0f s", seconds)
	}
	return fmt.Sprintf("%.3g s", seconds)
}

// Bottleneck names the busiest resource.
func (p Prediction) Bottleneck() string {
	switch max(p.Compute, p.IntraNode, p.InterNode, p.Offload) {
	case p.Compute:
		return "compute"
	case p.IntraNode:
		return "intra-node link"
	case p.InterNode:
		return "inter-node link"
	}
	return "offload"
}

// Decode predicts the pass that generates one token for each sequence. The plan must have Decoding.
func Decode(plan *fsdp.Plan, hw hardware.Profile, ranksPerNode int) Prediction {
	return (&costModel{plan: plan, hw: hw, ranksPerNode: ranksPerNode}).replay(plan.Stages(), &plan.Decode)
}

// Evaluation predicts the forward pass of one micro-batch. The plan must have Eval.
func Evaluation(plan *fsdp.Plan, hw hardware.Profile, ranksPerNode int) Prediction {
	return Workload{}.Evaluation(plan, hw, ranksPerNode)
}

// step predicts training, without a rollout's generation.
func (m *costModel) step(stages []*fsdp.Plan) (total Prediction) {
	n := m.workload.MicroBatches(&m.plan.Options)
	for prog, times := range m.plan.StepCounts(int(math.Ceil(n))) {
		filled := 1.0
		if prog == &m.plan.Micro[0] || prog == &m.plan.Micro[1] {
			filled = n / math.Ceil(n)
		}
		replay := m.replay
		if prog == &m.plan.Micro[0] || prog == &m.plan.Micro[1] || prog == &m.plan.LastMicro {
			replay = m.replayFilled
		}
		total.add(replay(stages, prog), filled*float64(times))
	}
	r := m.workload.Rollout
	rows := cmp.Or(r.Prompts*r.PromptTokens, int(n)*m.plan.Seqs*m.plan.SeqLen)
	total.add(m.replayVision(stages, rows), 1)
	if prog, times := m.plan.VisionBackwardPasses(rows); prog != nil {
		total.add(m.replay(stages, prog), times)
	}
	return total
}

// replayVision predicts the encoding of the images among that many rows of sequences or prompts.
func (m *costModel) replayVision(stages []*fsdp.Plan, rows int) (total Prediction) {
	if prog, times := m.plan.VisionPasses(rows); prog != nil {
		total.add(m.replay(stages, prog), times)
	}
	return total
}

// timeline is a discrete-event simulation of one program on one rank.
type timeline struct {
	model   *costModel
	steps   []fsdp.Step
	done    []bool
	streams []stream
	// launchOrder holds the collectives that have not started, on GPUs. With
	// NCCL_LAUNCH_ORDER_IMPLICIT each starts only after the previous one has started.
	launchOrder []int
	barrier     *barrier // nil unless the rank is a stage of a pipeline

	dt    float64 // the results of nextEvent
	users [resources]float64

	now, compute, idle float64
	busy               [resources]float64
}

type stream struct {
	queue   []int // unfinished steps
	running bool  // queue[0] has started
	blocked bool  // it waits at the barrier
	left    cost  // of queue[0]
}

func newTimeline(m *costModel, steps []fsdp.Step) *timeline {
	t := &timeline{model: m, steps: steps, done: make([]bool, len(steps))}
	t.streams = []stream{fsdp.Computing: {queue: make([]int, 0, len(steps))}} // it has most steps
	for i := range steps {
		s := &steps[i]
		for int(s.Stream) >= len(t.streams) {
			t.streams = append(t.streams, stream{})
		}
		t.streams[s.Stream].queue = append(t.streams[s.Stream].queue, i)
		if m.gpu() && isCollective(s) {
			t.launchOrder = append(t.launchOrder, i)
		}
	}
	return t
}

func isCollective(s *fsdp.Step) bool {
	_, ok := s.Op.(collective.Op)
	return ok
}

// GathersPerToken reports whether generation all-gathers or fetches the weights in every pass.
func GathersPerToken(plan *fsdp.Plan) bool {
	return slices.ContainsFunc(plan.Decode.Steps, func(s fsdp.Step) bool { return s.Cut == "gather" })
}

// run simulates to the end. Steps wait only for earlier steps, so the first unfinished
// one can always run.
func (t *timeline) run() Prediction {
	for left := len(t.steps); left > 0; left -= t.advance() {
		t.startAll()
	}
	return t.result()
}

func (t *timeline) result() Prediction {
	return Prediction{t.now, t.compute, t.busy[intraNode], t.busy[interNode], max(t.busy[hostToDevice], t.busy[deviceToHost]), t.idle, 0, 0}
}

// startAll starts every step that can run, and finds the next event.
func (t *timeline) startAll() {
	for t.startReady() {
	}
	t.dt, t.users = t.nextEvent()
}

// startReady starts the steps whose dependencies are met. It reports whether that
// advanced the launch order, which may allow more.
func (t *timeline) startReady() (again bool) {
	for i := range t.streams {
		q := &t.streams[i]
		if q.running || len(q.queue) == 0 {
			continue
		}
		s := &t.steps[q.queue[0]]
		if slices.ContainsFunc(s.Waits, func(w int) bool { return !t.done[w] }) {
			continue
		}
		if len(t.launchOrder) > 0 && isCollective(s) {
			if t.launchOrder[0] != q.queue[0] {
				continue
			}
			t.launchOrder, again = t.launchOrder[1:], true
		}
		q.running, q.left = true, t.model.of(s)
		for r, seconds := range q.left.work {
			t.busy[r] += seconds
		}
		if s.Stream == fsdp.Computing && !isCollective(s) {
			t.compute += q.left.work[processor]
		}
		if t.barrier != nil && isCollective(s) {
			t.barrier.arrive(t, s.Stream)
		}
	}
	return again
}

// nextEvent returns the time until a running step ends its latency or its work on some
// resource, and the number of steps that share each resource until then. The time is +Inf
// if no step can progress.
func (t *timeline) nextEvent() (dt float64, users [resources]float64) {
	dt = math.Inf(1)
	var least [resources]float64
	for i := range t.streams {
		switch q := &t.streams[i]; {
		case !q.running, q.blocked:
		case q.left.latency > 0, q.left == cost{}:
			dt = min(dt, q.left.latency)
		default:
			for r, seconds := range q.left.work {
				if seconds == 0 {
					continue
				}
				if users[r]++; users[r] == 1 || seconds < least[r] {
					least[r] = seconds
				}
			}
		}
	}
	for r, n := range users {
		if n > 0 {
			dt = min(dt, least[r]*n)
		}
	}
	return dt, users
}

// advance moves to the next event and returns the number of steps that finish there.
func (t *timeline) advance() (finished int) {
	dt, users := t.dt, t.users
	t.now += dt
	for i := range t.streams {
		q := &t.streams[i]
		if !q.running || q.blocked {
			continue
		}
		if q.left.latency > 0 {
			q.left.latency = remaining(q.left.latency, dt)
		} else {
			for r, seconds := range q.left.work {
				if seconds > 0 {
					q.left.work[r] = remaining(seconds, dt/users[r])
				}
			}
		}
		if q.left == (cost{}) {
			t.done[q.queue[0]] = true
			q.queue = q.queue[1:]
			q.running = false
			finished++
		}
	}
	return finished
}

// remaining subtracts, and treats a rounding residue as zero.
func remaining(seconds, spent float64) float64 {
	if spent >= seconds*(1-1e-12) {
		return 0
	}
	return seconds - spent
}
