package rowshape

import (
	"reflect"
	"slices"
	"sync"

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
	whole, short := reflect.ValueOf(op).Elem(), reflect.ValueOf(dst).Elem()
	scale := func(n int64) int64 { return n / int64(rows) * int64(s.Rows()) }
	fields := fieldsOf(op)
	for _, i := range fields.operands {
		switch from := whole.Field(i).Addr().Interface().(type) {
		case *device.Tensor:
			short.Field(i).Addr().Interface().(*device.Tensor).Len = scale(from.Len)
		case *[]device.Tensor:
			to := *short.Field(i).Addr().Interface().(*[]device.Tensor)
			for k, t := range *from {
				to[k].Len = scale(t.Len)
			}
		}
	}
	for _, i := range fields.sizes {
		short.Field(i).SetInt(scale(whole.Field(i).Int()))
	}
	if fields.causal {
		short.Field(fields.seqs).SetInt(int64(s.Seqs))
		short.Field(fields.seqLen).SetInt(int64(s.Len))
	}
	resizeScratch(dst, op)
}

// Scratch holds one operation of each type, for callers that look at many resized operations in turn.
type Scratch map[reflect.Type]device.Op

// Resized is the function of that name, with a result that is valid only until the next call.
func (c Scratch) Resized(op device.Op, rows int, s Shape) device.Op {
	typ := reflect.TypeOf(op)
	short := c[typ]
	if _, hasList := op.(*device.ReduceSum); hasList || short == nil { // a shallow copy would share the list of operands
		short = device.Clone(op)
		c[typ] = short
	} else {
		reflect.ValueOf(short).Elem().Set(reflect.ValueOf(op).Elem())
	}
	Resize(short, op, rows, s)
	return short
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

// rowFields holds the indices of the fields of an operation that depend on its rows.
type rowFields struct {
	operands, sizes []int
	causal          bool
	seqs, seqLen    int // if causal
}

// opKind is what rowFields depend on.
type opKind struct {
	typ      reflect.Type
	sumsRows bool // a weight gradient's GEMM, whose rows are the inner dimension
}

var (
	knownMu     sync.RWMutex
	knownFields = map[opKind]*rowFields{}
)

func fieldsOf(op device.Op) *rowFields {
	kind := opKind{typ: reflect.TypeOf(op).Elem()}
	switch op := op.(type) {
	case *device.MatMul:
		kind.sumsRows = op.TransA
	case *device.GroupedMatMul:
		kind.sumsRows = op.TransA
	}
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
	index := func(name string) int {
		field, _ := kind.typ.FieldByName(name)
		return field.Index[0]
	}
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
			fields.seqs, fields.seqLen = index("Seqs"), index("SeqLen")
		case "Len": // the operand's length is the only size
		default:
			if !slices.Contains(fields.sizes, index(size)) {
				fields.sizes = append(fields.sizes, index(size))
			}
		}
		fields.operands = append(fields.operands, field.Index[0])
	}
	if !declared {
		panic("rowshape: " + kind.typ.Name() + " runs on a prefix of its rows, but no operand has a rows tag")
	}
	return fields
}
