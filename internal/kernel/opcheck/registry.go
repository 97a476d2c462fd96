package opcheck

import (
	"reflect"
	"strings"

	"github.com/gofsdp/gofsdp/device"
)

// contract says how one operation's results are compared. The zero value requires identical bits.
type contract struct {
	terms int                // length of the longest fp32 sum; see Tolerance
	floor map[string]float64 // by operand: the size of inner terms that cancel whatever the inputs are

	// The rounded operands are computed from bf16 intermediates, which adds roundingError to their
	// tolerance. One intermediate affects runs of correlated elements.
	rounded       []string
	roundingError float64
	correlated    int

	// The derived operand is an exact function of another result, which checkDerived verifies.
	// dropDerived removes it from the operation.
	derived      string
	checkDerived func() error
	dropDerived  func()

	anyNaN  bool   // the bits of a NaN are unspecified
	variant string // what selects a kernel or a branch, besides flags and types
	untyped bool   // all operand types use the same code
}

func bitExact[O device.Op](O) contract { return contract{} }

// caseBuilder makes random cases of one kind of operation.
type caseBuilder struct {
	kind  reflect.Type
	build func(generator) device.Op
}

// Each family's file fills these from init.
var (
	contracts     = map[reflect.Type]func(device.Op) contract{}
	caseBuilders  []caseBuilder
	largeBuilders []func(Vectors) device.Op
)

// register adds operation O with its contract and its builders of random cases.
func register[O device.Op](describe func(O) contract, builders ...func(generator) device.Op) {
	contracts[reflect.TypeFor[O]()] = func(op device.Op) contract { return describe(op.(O)) }
	for _, build := range builders {
		caseBuilders = append(caseBuilders, caseBuilder{reflect.TypeFor[O](), build})
	}
}

func contractOf(op device.Op) contract { return contracts[reflect.TypeOf(op)](op) }

// NeedsAlignment reports whether op's CUDA kernels require operands that are aligned to 16 bytes.
func NeedsAlignment(op device.Op) bool {
	name := device.Name(op)
	return strings.HasPrefix(name, "Attention") || strings.HasPrefix(name, "DeltaRule")
}

// registerLarge adds the benchmark case of an operation that a plain training step may lack.
func registerLarge(build func(Vectors) device.Op) { largeBuilders = append(largeBuilders, build) }

// Vectors are three F32 tensors of N elements each, on any device.
type Vectors struct {
	X, Y, Z device.Tensor
	N       int
}

// LargeCases returns the benchmark cases that fit v. Running them overwrites Y and Z.
func LargeCases(v Vectors) (ops []device.Op) {
	for _, build := range largeBuilders {
		if op := build(v); op.Check() == nil {
			ops = append(ops, op)
		}
	}
	return ops
}

// LacksIndices reports whether the index operands of a large case must be filled with BalancedIndex before it runs.
func LacksIndices(op device.Op) bool {
	switch op.(type) {
	case *device.AttentionBidirectional, *device.AttentionBidirectionalBackward, *device.ShardSoftmax, *device.ShardLoss:
		return true
	}
	return false
}

// view returns the start of t's memory as n elements of typ.
func view(t device.Tensor, typ device.DType, n int) device.Tensor {
	t.Type, t.Len = typ, int64(n)
	return t
}
