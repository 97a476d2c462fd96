package gpucheck

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

// shares times every operation of a training step at the models' shapes.
func shares(ctx context.Context, c *check) (err error) {
	g, err := c.onGPU(cuda.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, g.Close()) }()
	l, err := g.roofline(c.Sizes)
	if err != nil {
		return err
	}
	l.add(c)
	for _, m := range slices.Concat(c.Models, c.Hybrid) {
		plan, err := m.reducedPlan(c)
		if err == nil {
			_, err = timeOperations(ctx, c, g, l, plan, m.Model)
		}
		if err != nil {
			return err
		}
	}
	for _, m := range c.Experts {
		if err := m.timeExperts(ctx, c, g, l); err != nil {
			return err
		}
	}
	for _, name := range c.quantized {
		if err := timeNF4Decoding(ctx, c, g, name); err != nil {
			return err
		}
		if err := timeInt8Projections(ctx, c, g, name); err != nil {
			return err
		}
	}
	for _, s := range c.passes {
		if err := timePasses(ctx, c, g, s); err != nil {
			return err
		}
	}
	for _, s := range c.generation {
		if err := timeGeneration(ctx, c, g, l, s); err != nil {
			return err
		}
	}
	return timeSampling(ctx, c, g, l)
}

// distinctLinears returns one projection of each shape in a model's last block.
func distinctLinears(m model.Config) (list []model.Linear) {
	for _, l := range m.Linears(m.Layers - 1) {
		if !slices.ContainsFunc(list, func(seen model.Linear) bool { return seen.In == l.In && seen.Out == l.Out }) {
			list = append(list, l)
		}
	}
	return list
}

// randomTensors returns a function that allocates tensors with the bits of random bf16 values, until it sets *err.
func (g *gpu) randomTensors(err *error) func(typ device.DType, length int) device.Tensor {
	return func(typ device.DType, length int) (t device.Tensor) {
		if *err == nil {
			t, *err = g.Local(device.BF16, length*int(typ.Size())/2)
		}
		if *err == nil {
			*err = g.Random(t)
		}
		t.Type, t.Len = typ, int64(length)
		return t
	}
}

// timeEach returns the seconds that each operation takes alone.
func (g *gpu) timeEach(c *check, ops ...device.Op) (seconds []float64, err error) {
	seconds = make([]float64, len(ops))
	for i := 0; i < len(ops) && err == nil; i++ {
		seconds[i], err = g.Seconds(ops[i], c.Reading/8)
	}
	return seconds, err
}

// timeOperations adds the table of measureOperations, and returns its result.
func timeOperations(ctx context.Context, c *check, g *gpu, l roofline, plan *fsdp.Plan, title string) ([]*recordedOp, error) {
	ops, err := measureOperations(ctx, c, g, plan, func(device.Op) bool { return true })
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(ops, func(a, b *recordedOp) int { return cmp.Compare(b.total(), a.total()) })
	var all float64
	for _, o := range ops {
		all += o.total()
	}
	table := c.table("Operations in a training step of "+title, Column{"operation", Text}, Column{"calls per step", Count}, Column{"time", Second}, Column{"fraction of total time", Share},
		Column{"speed", FLOPS}, Column{"bandwidth", Rate}, Column{"limit", Text}, Column{"fraction of roofline", Share})
	table.Note = "Measured on the model with fewer layers, sorted by time. Each operation is repeated alone on the same buffers, so one that fits the L2 cache can exceed memory bandwidth. Bytes and FLOPs are theoretical minimums. AttentionDecode is not part of the step: it prefills the last chunk of a prompt."
	for _, o := range ops {
		cost := o.op.Cost()
		bound, by := l.bound(o.op)
		table.add(o.name, float64(o.count), o.seconds, o.total()/all,
			float64(cost.FLOPs)/o.seconds, float64(cost.Bytes)/o.seconds, by, bound/o.seconds)
	}
	if len(ops) == 0 {
		c.fail("no operations were recorded in a step of %s", title)
	}
	c.addKernelShares(l, title, ops, all)
	return ops, nil
}

// measureOperations records the operations of one training step, then times each wanted one alone on the buffers that
// the engine gave it.
func measureOperations(ctx context.Context, c *check, g *gpu, plan *fsdp.Plan, wanted func(device.Op) bool) (_ []*recordedOp, err error) {
	seen := &opRecorder{Device: g.Device, byKey: map[string]*recordedOp{}}
	t, err := newTrainer(plan, seen, fsdp.Comms{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, t.engine.Close()) }()
	t.useOneDocument()
	seen.list, seen.byKey = nil, map[string]*recordedOp{} // discard the launches of engine setup
	if _, err := t.step(); err != nil {
		return nil, err
	}
	cached, err := g.Local(device.I32, 1)
	if err != nil {
		return nil, err
	}
	seen.addPrefill(g.Stream, cached)
	ops := slices.DeleteFunc(slices.Clone(seen.list), func(o *recordedOp) bool { return !wanted(o.op) })
	for _, o := range ops {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if plan.Model.Experts.Count > 0 { // the routing is among the activations
			if err := g.Refill(plan, o.op); err != nil {
				return nil, err
			}
		}
		if o.seconds, err = g.Seconds(o.op, c.Reading/8); err != nil {
			return nil, err
		}
	}
	return ops, nil
}

// recordedOp counts the launches of one operation at one shape, and keeps the first so that it can be timed.
type recordedOp struct {
	name    string
	op      device.Op
	count   int
	seconds float64
}

// total is the seconds of all launches.
func (o *recordedOp) total() float64 { return o.seconds * float64(o.count) }

// opRecorder wraps a device and records the operations launched on it.
type opRecorder struct {
	device.Device
	list  []*recordedOp
	byKey map[string]*recordedOp
}

// prefillRows is the rows of a prompt that inference on a GPU computes in one pass.
const prefillRows = 512

// addPrefill adds an AttentionDecode that no step calls. It borrows the buffers of the recorded Attention, whose keys and
// values become one KV cache, and fills that cache's last rows. It writes their position to cached, on s.
func (w *opRecorder) addPrefill(s device.Stream, cached device.Tensor) {
	i := slices.IndexFunc(w.list, func(o *recordedOp) bool { return device.Name(o.op) == "Attention" })
	if i < 0 {
		return
	}
	a := w.list[i].op.(*device.Attention)
	cacheLen := a.Seqs * a.SeqLen
	rows := min(prefillRows, cacheLen)
	q, kv := int64(rows*a.Heads*a.HeadSize), a.Q.Slice(0, int64(rows*a.KVHeads*a.HeadSize))
	op := &device.AttentionDecode{
		Q: a.Q.Slice(0, q), K: kv, V: kv, Cached: cached, KCache: a.K, VCache: a.V, Out: a.Out.Slice(0, q),
		Seqs: 1, SeqLen: rows, CacheLen: cacheLen, Heads: a.Heads, KVHeads: a.KVHeads, HeadSize: a.HeadSize, Scale: a.Scale,
	}
	s.Launch(&device.Fill{Dst: cached, N: 1, Value: float32(cacheLen - rows)})
	w.list = append(w.list, &recordedOp{name: describe(op), op: op})
}

// NewStream implements device.Device. The stream has no LaunchAll, so every operation goes through Launch.
func (w *opRecorder) NewStream(name string) device.Stream {
	return recordingStream{w.Device.NewStream(name), w}
}

type recordingStream struct {
	device.Stream
	w *opRecorder
}

// Launch implements device.Stream.
func (s recordingStream) Launch(op device.Op) {
	s.Stream.Launch(op)
	name := describe(op)
	o := s.w.byKey[name]
	if o == nil {
		o = &recordedOp{name: name, op: op}
		s.w.byKey[name] = o
		s.w.list = append(s.w.list, o)
	}
	o.count++
}

// describe names an operation by its sizes and operand types, so launches that differ only in addresses share a name.
func describe(op device.Op) string {
	text, _, _ := strings.Cut(device.Format(op), ": ")
	fields := strings.Fields(text)
	fields = slices.DeleteFunc(fields, func(f string) bool {
		key, _, _ := strings.Cut(f, "=")
		return slices.Contains([]string{"Seed", "Index", "Eps", "Scale", "Beta1", "Beta2", "WeightDecay", "Value"}, key)
	})
	var types []string
	for _, o := range device.Operands(op) {
		if typ := o.T.Type.String(); !slices.Contains(types, typ) && (o.T.Type.Float() || len(types) == 0) {
			types = append(types, typ)
		}
	}
	if gemm, ok := op.(*device.GroupedMatMul); ok && !gemm.Absmax.Absent() {
		types = []string{types[0], "nf4"}
	}
	return strings.Join(append(fields, strings.Join(types, "/")), " ")
}
