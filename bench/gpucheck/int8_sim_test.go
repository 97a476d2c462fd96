//go:build sim && cgo && linux

package gpucheck_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/bench/gpucheck"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// unsupportedInt8Row is the start of the kernels part's row for an integer GEMM with no right and no wrong case.
const unsupportedInt8Row = "[MatMulInt8 bf16 0 0 "

func removeIntegerGEMM(m *gpucheck.Machine) {
	onOpen(m, func(t *tamperer) error {
		t.then = func(op device.Op) (device.Op, error) {
			if _, ok := op.(*device.MatMulInt8); ok {
				return nil, &int8gemm.NoAlgorithmError{}
			}
			return nil, nil
		}
		return nil
	})
}

func TestMissingIntegerGEMMIsReportedButFailsNoPart(t *testing.T) {
	for part, want := range map[string]string{
		"kernels": unsupportedInt8Row,
		"shares":  "An int8 base cannot run: cuBLASLt has no algorithm",
	} {
		t.Run(part, func(t *testing.T) {
			if part == "kernels" {
				testtier.Full(t) // the gate has TestKernelsPartFailsForOneULPButNotForMissingIntegerGEMM
			}
			o := run(t, part, removeIntegerGEMM)
			if o.State != gpucheck.OK || !strings.Contains(fmt.Sprint(o.Tables), want) {
				t.Errorf("got %+v, want a pass with %q", o, want)
			}
		})
	}
}

// Both faults share a run, because the part's references take seconds to compute.
func TestKernelsPartFailsForOneULPButNotForMissingIntegerGEMM(t *testing.T) {
	o := run(t, "kernels", func(m *gpucheck.Machine) {
		removeIntegerGEMM(m)
		corruptByOneULP(t, m, "SwiGLU")
	})
	if o.State != gpucheck.Failed || !strings.Contains(o.Reason, "SwiGLU.Out: 1 of ") {
		t.Errorf("%s, want a failure for one element of SwiGLU.Out:\n%s", o.State, o.Reason)
	}
	for reason := range strings.Lines(o.Reason) {
		if !strings.HasPrefix(reason, "SwiGLU") {
			t.Errorf("only SwiGLU should fail, but got: %s", reason)
		}
	}
	if !strings.Contains(fmt.Sprint(o.Tables), unsupportedInt8Row) {
		t.Errorf("got %v, want a row %q", o.Tables, unsupportedInt8Row)
	}
}
