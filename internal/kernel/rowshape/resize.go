package rowshape

import (
	"reflect"
	"slices"
	"sync"
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
)

// Resized returns a copy of op, which was planned for that many rows, that runs on the first rows as
// sequences of shape s. The operands' rows tags say what shrinks; see device.Op.
func Resized(op device.Op, rows int, s Shape) device.Op {
	short := device.Clone(op)
	Resize(short, op, rows, s)
	return short
}

// Resize is Resized without allocation. dst is a clone of op, which may have been resized before.
func Resize(dst, op device.Op, rows int, s Shape) {
	if reflect.TypeOf(dst) != reflect.TypeOf(op) {
		panic("rowshape: " + device.Name(dst) + " is no clone of " + device.Name(op))
	}
	fieldsOf(kindOf(op)).resize(dst, op, rows, s)
}

// resize is Resize for two operations of the kind that f describes.
func (f *rowFields) resize(dst, op device.Op, rows int, s Shape) {
	whole, short := reflect.ValueOf(op).UnsafePointer(), reflect.ValueOf(dst).UnsafePointer()
	scale := func(n int64) int64 { return n / int64(rows) * int64(s.Rows()) }
	for _, field := range f.tensors {
		field.in(short).Len = scale(field.in(whole).Len)
	}
	for _, field := range f.lists {
		for k, t := range *field.in(whole) {
			(*field.in(short))[k].Len = scale(t.Len)
		}
	}
	for _, field := range f.sizes {
		*field.in(short) = int(scale(int64(*field.in(whole))))
	}
	if f.causal {
		*f.seqs.in(short) = s.Seqs
		*f.seqLen.in(short) = s.Len
	}
	resizeScratch(dst, op)
}

// Scratch holds one operation of each type, for callers that look at many resized operations in turn.
type Scratch map[opKind]scratchOp

type scratchOp struct {
	op     device.Op
	fields *rowFields
}

// Resized is the function of that name, with a result that is valid only until the next call.
func (c Scratch) Resized(op device.Op, rows int, s Shape) device.Op {
	kind := kindOf(op)
	short, ok := c[kind]
	if !ok || len(short.fields.lists) > 0 { // a shallow copy would share the lists of operands
		short = scratchOp{device.Clone(op), fieldsOf(kind)}
		c[kind] = short
	} else {
		reflect.ValueOf(short.op).Elem().Set(reflect.ValueOf(op).Elem())
	}
	short.fields.resize(short.op, op, rows, s)
	return short.op
}

// resizeScratch adapts the scratch operands whose size is not proportional to the rows. None grows.
func resizeScratch(dst, op device.Op) {
	switch o := dst.(type) {
	case *device.AttentionBackward:
		// Choose the number of partial sums again. A shorter batch needs more to keep the GPU busy, but the
		// planned scratch buffer limits them.
		planned, partLen := op.(*device.AttentionBackward).Parts, 2*o.K.Len
		parts := min(int64(device.AttentionParts(o.Q.Type, o.Seqs, o.SeqLen, o.Heads, o.KVHeads)), planned.Len/partLen)
		o.Parts = device.Tensor{}
		if parts > 1 {
			o.Parts = planned.Slice(0, parts*partLen)
		}
	case *device.AddRMSNormBackward:
		o.Parts.Len = min(op.(*device.AddRMSNormBackward).Parts.Len, int64(device.NormParts(o.Rows)*o.Dim))
	case *device.QKNormRoPEBackward:
		if !o.Parts.Absent() {
			o.Parts.Len = int64(device.QKNormParts(o.Rows, o.Heads) * 2 * o.HeadSize)
		}
	case *device.CausalConvBackward:
		o.Scratch.Len = int64(o.ScratchLen())
	case *device.DeltaRule:
		o.Scratch.Len = int64(o.ScratchLen())
	case *device.DeltaRuleBackward:
		o.Scratch.Len = int64(o.ScratchLen())
	}
}

// rowFields locates the fields of an operation that depend on its rows.
type rowFields struct {
	tensors      []offset[device.Tensor]
	lists        []offset[[]device.Tensor]
	sizes        []offset[int]
	causal       bool
	seqs, seqLen offset[int] // if causal
}

// offset is the position of a field of type T in an operation's struct. Predictions resize millions of
// operations, for which reflection is too slow.
type offset[T any] uintptr

// offsetOf panics unless the struct has a field of type T with that name.
func offsetOf[T any](typ reflect.Type, name string) offset[T] {
	field, _ := typ.FieldByName(name)
	if field.Type != reflect.TypeFor[T]() || len(field.Index) != 1 {
		panic("rowshape: " + typ.Name() + " has no field " + name + " of type " + reflect.TypeFor[T]().String())
	}
	return offset[T](field.Offset)
}

func (o offset[T]) in(op unsafe.Pointer) *T { return (*T)(unsafe.Add(op, o)) }

// opKind is what rowFields depend on.
type opKind struct {
	typ      reflect.Type
	sumsRows bool // a weight gradient's GEMM, whose rows are the inner dimension
}

var (
	knownMu     sync.RWMutex
	knownFields = map[opKind]*rowFields{}
)

func kindOf(op device.Op) opKind {
	kind := opKind{typ: reflect.TypeOf(op).Elem()}
	switch op := op.(type) {
	case *device.MatMul:
		kind.sumsRows = op.TransA
	case *device.GroupedMatMul:
		kind.sumsRows = op.TransA
	}
	return kind
}

func fieldsOf(kind opKind) *rowFields {
	knownMu.RLock()
	fields := knownFields[kind]
	knownMu.RUnlock()
	if fields == nil {
		fields = parseTags(kind)
		knownMu.Lock()
		knownFields[kind] = fields
		knownMu.Unlock()
	}
	return fields
}

func parseTags(kind opKind) *rowFields {
	intField := func(name string) offset[int] { return offsetOf[int](kind.typ, name) }
	fields, declared := &rowFields{}, false
	for field := range kind.typ.Fields() {
		size := field.Tag.Get("rows")
		if kind.sumsRows {
			size = map[string]string{"A": "K", "B": "K"}[field.Name]
		}
		declared = declared || size != ""
		switch size {
		case "", "-":
			continue
		case "SeqLen":
			fields.causal = true
			fields.seqs, fields.seqLen = intField("Seqs"), intField("SeqLen")
		case "Len": // the operand's length is the only size
		default:
			if !slices.Contains(fields.sizes, intField(size)) {
				fields.sizes = append(fields.sizes, intField(size))
			}
		}
		if field.Type.Kind() == reflect.Slice {
			fields.lists = append(fields.lists, offsetOf[[]device.Tensor](kind.typ, field.Name))
		} else {
			fields.tensors = append(fields.tensors, offsetOf[device.Tensor](kind.typ, field.Name))
		}
	}
	if !declared {
		panic("rowshape: " + kind.typ.Name() + " runs on a prefix of its rows, but no operand has a rows tag")
	}
	return fields
}
