package fsdp

import (
	"github.com/gofsdp/gofsdp/device"
)

// batchLauncher is a stream that launches a list of operations with one call. A GPU
// identifies the list by its slice and replays it as a CUDA graph, so the slice must
// not change while the engine exists.
type batchLauncher interface {
	device.Stream
	LaunchAll(ops []device.Op)
}

// batchLaunches groups consecutive operations of the compute stream q into lists, if q
// supports them. A list ends at every cross-stream dependency, so batching adds no waiting.
// Collectives stay out of lists, because each launch is counted and monitored. Steps on
// trained rows form separate lists, one per row-count bucket, and so do the steps on each part's filled rows.
func (b *program) batchLaunches(q device.Stream) {
	if _, ok := q.(batchLauncher); !ok {
		return
	}
	var run []*boundOp
	flush := func() {
		makeLists(run)
		run = nil
	}
	for i := range b.ops {
		o := &b.ops[i]
		if o.queue != q {
			continue
		}
		if o.collective || o.awaitsWeights || len(o.waits) > 0 || len(run) > 0 && !b.sameRows(run[0], o) {
			flush()
		}
		if o.collective {
			continue
		}
		run = append(run, o)
		if o.record != nil {
			flush()
		}
	}
	flush()
}

// sameRows reports whether two operations change their sizes together.
func (b *program) sameRows(x, y *boundOp) bool {
	s, t := &b.plan.Steps[x.step], &b.plan.Steps[y.step]
	return len(x.buckets) == len(y.buckets) && s.sized == t.sized && s.part == t.part
}

// makeLists makes the last of several operations launch all of them.
func makeLists(run []*boundOp) {
	if len(run) < 2 {
		return
	}
	last := run[len(run)-1]
	last.lists = make([][]device.Op, max(len(last.buckets), 1))
	for _, o := range run {
		o.batched = true
		for bucket, list := range last.lists {
			if op := o.in(bucket); op != nil {
				last.lists[bucket] = append(list, op)
			}
		}
	}
}

// launch launches the operation, or the list that it ends.
func (o *boundOp) launch(bucket int) {
	switch {
	case o.lists != nil:
		if ops := o.lists[min(bucket, len(o.lists)-1)]; len(ops) > 0 {
			o.queue.(batchLauncher).LaunchAll(ops)
		}
	case !o.batched && o.in(bucket) != nil:
		o.queue.Launch(o.in(bucket))
	}
}

// launchUnplanned launches an operation that belongs to no program on the compute stream.
func (e *Engine) launchUnplanned(op device.Op) {
	e.unplanned = true
	e.queues[Computing].Launch(op)
}

// awaitUnplanned waits for such operations on a CPU. Its flight recorder counts the operations that run,
// and would take them for the first steps of the next program.
func (e *Engine) awaitUnplanned() error {
	if !e.unplanned || e.Plan.GPU {
		return nil
	}
	e.unplanned = false
	return e.queues[Computing].Sync()
}
