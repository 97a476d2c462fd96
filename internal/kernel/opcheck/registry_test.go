package opcheck

import (
	"reflect"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

func TestEveryOperationHasAContractAndASmallCase(t *testing.T) {
	g := testMemory(t, testRand(t)).generator(device.F32)
	g.small, g.headSize = true, 64
	built := map[string]bool{}
	for _, b := range caseBuilders {
		op := b.build(g)
		if err := op.Check(); err != nil {
			t.Error(err)
		}
		if reflect.TypeOf(op) != b.kind {
			t.Errorf("a builder of %v made a %T", b.kind, op)
		}
		built[device.Name(op)] = true
	}
	for _, op := range device.Ops() {
		if contracts[reflect.TypeOf(op)] == nil || !built[device.Name(op)] {
			t.Errorf("%s is not checked; call register in its family's file", device.Name(op))
		}
	}
}
