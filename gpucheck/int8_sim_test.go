//go:build sim && cgo && linux

package gpucheck_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/gpucheck"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
)

func TestMissingIntegerGEMMIsReportedButFailsNoPart(t *testing.T) {
	for part, want := range map[string]string{"kernels": "[MatMulInt8 bf16 0 0 ", "shares": "An int8 base cannot run: cuBLASLt has no algorithm"} {
		o := run(t, part, func(m *gpucheck.Machine) {
			onOpen(m, func(t *tamperer) error {
				t.then = func(op device.Op) (device.Op, error) {
					if _, ok := op.(*device.MatMulInt8); ok {
						return nil, &int8gemm.NoAlgorithmError{}
					}
					return nil, nil
				}
				return nil
			})
		})
		if o.State != gpucheck.OK || !strings.Contains(fmt.Sprint(o.Tables), want) {
			t.Errorf("%s: got %+v, want a pass with %q", part, o, want)
		}
	}
}
