package selftest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
	"github.com/gofsdp/gofsdp/internal/kernel/rowshape"
)

var errDeviceFailed = errors.New("an operation failed")

// Operations compares dev with the Go reference on one small case of each variant of operation
// in the plan. A wrong result is a Mismatch. So is an operation that fails, which ends the test.
func Operations(dev device.Device, plan *fsdp.Plan) (r Result, err error) {
	memory := opcheck.NewMemory(rand.New(rand.NewPCG(1, 0)))
	defer func() { err = errors.Join(err, memory.Free()) }()
	var cases []opcheck.Case
	ops := operationsByHeadSize(plan)
	for _, headSize := range slices.Sorted(maps.Keys(ops)) {
		found, untested, err := memory.SmallCases(ops[headSize], headSize)
		if err != nil {
			return r, err
		}
		cases, r.Untested = append(cases, found...), append(r.Untested, untested...)
	}
	var size int64
	for _, c := range cases {
		_, bytes := layOut(c.Op)
		size = max(size, bytes)
	}
	hostTable := slices.ContainsFunc(plan.Memory(), func(r fsdp.MemoryRow) bool { return r.Kind == fsdp.Frozen && r.Host })
	err = withWorkspace(dev, size, func(w *workspace) error {
		for _, c := range cases {
			sizes := []device.Op{c.Op}
			if rows := independentRows(c.Op); plan.SkipPadding && rows > 1 {
				sizes = append(sizes, rowshape.Resized(memory.Clone(c.Op), rows, rowshape.Shape{Seqs: 1, Len: rows / 2}))
			}
			mismatch, err := w.compare(memory, sizes, hostTable)
			if errors.As(err, new(*int8gemm.NoAlgorithmError)) { // not a fault; the engine checks the plan's own shapes
				r.Untested = append(r.Untested, c.Name)
				continue
			} else if err != nil {
				r.add(describe(c.Op), err)
				return errDeviceFailed
			}
			r.add(describe(c.Op), mismatch)
		}
		return nil
	})
	if errors.Is(err, errDeviceFailed) {
		return r, nil // errors from freeing memory only repeat the failure
	}
	return r, err
}

// independentRows returns the rows of the kinds of operations that are also tested at a second size: one
// cuBLAS call and one kernel launch. It returns 0 for other kinds.
func independentRows(op device.Op) int {
	switch op := op.(type) {
	case *device.MatMul:
		if op.TransA {
			return op.K
		}
		return op.M
	case *device.AddRMSNorm:
		return op.Rows
	}
	return 0
}

// compare runs the sizes of one operation, and returns the first mismatch with the reference. As in the
// engine, the device gets one operation that changes between launches.
func (w *workspace) compare(memory opcheck.Memory, sizes []device.Op, hostTable bool) (mismatch, err error) {
	onDevice := device.Clone(sizes[0])
	for _, op := range sizes {
		bounds, want := memory.Bounds(op), memory.Clone(op)
		want.Reference()
		widen(bounds, want)
		if err := w.compute(op, onDevice, hostTable); err != nil {
			return nil, err
		}
		mismatch = cmp.Or(mismatch, opcheck.Compare(op, want, bounds))
	}
	return mismatch, nil
}

// operationsByHeadSize lists a plan's operations other than collectives, by the head size of their
// block, which selects the attention kernels. Those without one count as the model's.
func operationsByHeadSize(plan *fsdp.Plan) map[int][]device.Op {
	ops, headSizes := map[int][]device.Op{}, make([]int, len(plan.Units))
	for l := range plan.Model.Layers {
		headSizes[1+l] = plan.Model.Sublayers(l)[0].HeadSize
	}
	for _, program := range plan.Programs() {
		for _, s := range program.Steps {
			if _, ok := s.Op.(collective.Op); !ok {
				size := cmp.Or(headSizes[s.Unit], plan.Model.HeadSize)
				ops[size] = append(ops[size], s.Op)
			}
		}
	}
	return ops
}

// describe names an operation and the narrowest type that it works on.
func describe(op device.Op) string {
	typ, name := device.F32, device.Name(op)
	for _, o := range device.Operands(op) {
		if o.T.Type == device.BF16 {
			typ = device.BF16
		}
	}
	if _, ok := op.(*device.MatMul); ok {
		name += " (cuBLAS)"
	}
	return fmt.Sprintf("%s in %s", name, typ)
}

// widen adds the rounding of real hardware to the bounds of the kernel tests, which assume fp32
// sums that round to nearest. want has the reference's results.
//
// Tensor cores truncate a sum after every 16 products, which adds up to K/16 · 2⁻²³ of its
// magnitude, as in gpucheck's GEMM bound. The tolerance of 8·√(K+8) · 2⁻²⁴ exceeds that up to
// K = 4,096, so doubling covers it. Also, cuBLAS does not promise to round only once when it adds
// a product to a bias or to a bf16 C, so the product may be off by half a bf16 ulp.
func widen(bounds opcheck.Bounds, want device.Op) {
	var rounding float64
	if o, ok := want.(*device.MatMul); ok && o.C.Type == device.BF16 && (o.Accumulate || !o.Bias.Absent()) {
		for i := range int(o.C.Len) {
			rounding = max(rounding, 0x1p-8*math.Abs(opcheck.At(o.C, i)))
		}
	}
	for _, bound := range bounds {
		for i := range bound {
			bound[i] = 2*bound[i] + rounding
		}
	}
}

// layOut gives each tensor of op an aligned offset in one buffer. Aliased operands share theirs.
func layOut(op device.Op) (offsets map[device.Addr]int64, size int64) {
	const alignment = 256
	offsets = map[device.Addr]int64{}
	for _, o := range device.Operands(op) {
		if _, ok := offsets[o.T.Addr]; !ok {
			offsets[o.T.Addr] = size
			size += (o.T.Bytes() + alignment - 1) / alignment * alignment
		}
	}
	return offsets, size
}

// compute runs op, whose operands are in host memory, on the device, and copies all of them back.
// It overwrites and launches onDevice, which has op's type. With hostTable, an Embed reads its table from pinned memory.
func (w *workspace) compute(op, onDevice device.Op, hostTable bool) error {
	offsets, size := layOut(op)
	reflect.ValueOf(onDevice).Elem().Set(reflect.ValueOf(device.Clone(op)).Elem())
	for _, o := range device.Operands(onDevice) {
		offset := offsets[o.T.Addr]
		copy(w.host.Host[offset:], opcheck.Bytes(*o.T))
		*o.T = w.local.In(o.T.Type, offset, o.T.Len)
	}
	if o, ok := op.(*device.Embed); ok && hostTable {
		onDevice.(*device.Embed).Table = w.host.In(o.Table.Type, offsets[o.Table.Addr], o.Table.Len)
	}
	if err := w.run(size, onDevice); err != nil {
		return err
	}
	for _, o := range device.Operands(op) {
		copy(opcheck.Bytes(*o.T), w.host.Host[offsets[o.T.Addr]:])
	}
	return nil
}
