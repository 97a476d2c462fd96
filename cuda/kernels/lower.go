package kernels

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/device"
)

// lowerings maps each operation type to the function that returns its kernel launches.
var lowerings = map[reflect.Type]func(device.Op) ([]Launch, error){}

// registerOp registers the function that turns operation O into kernel launches. Call it from init.
func registerOp[O device.Op](lower func(O) ([]Launch, error)) {
	lowerings[reflect.TypeFor[O]()] = func(op device.Op) ([]Launch, error) { return lower(op.(O)) }
}

// Lower returns the kernel launches that compute op, to be run in order on one stream. It captures the operands'
// current addresses. op must pass its Check. An error names the operation and what the kernels do not support.
//
// The launches of a MatMulInt8 lack its GEMMs, which package cuda inserts.
func Lower(op device.Op) ([]Launch, error) {
	launches, err := lower(op)
	if err != nil {
		return nil, fmt.Errorf("cuda: %s: %w", device.Name(op), err)
	}
	return launches, nil
}

func lower(op device.Op) ([]Launch, error) {
	lowering, ok := lowerings[reflect.TypeOf(op)]
	if !ok {
		return nil, errors.New("it has no kernel here")
	}
	launches, err := lowering(op)
	for _, l := range launches {
		if !slices.ContainsFunc(table, func(k Kernel) bool { return k.Name == l.Kernel }) {
			return nil, typeError(l.Kernel[strings.LastIndexByte(l.Kernel, '_')+1:])
		}
		if l.Grid[0] > maxGrid || l.Grid[1] > 65535 || l.Grid[2] > 65535 {
			err = errors.Join(err, fmt.Errorf("%s in %d × %d × %d blocks is larger than a grid may be; make the micro-batch smaller",
				l.Kernel, l.Grid[0], l.Grid[1], l.Grid[2]))
		}
	}
	return launches, err
}

// entryName returns a kernel's entry point for operands of typ. Lower rejects one that does not exist.
func entryName(kernel string, typ device.DType) string { return kernel + "_" + typ.String() }

// checkType rejects an unsupported operand type that is not part of the entry point's name.
func checkType(typ device.DType) error {
	if typ != device.F32 && typ != device.BF16 {
		return typeError(typ.String())
	}
	return nil
}

func typeError(typ string) error {
	return fmt.Errorf("operands of %s: there are kernels for f32 and bf16", typ)
}
