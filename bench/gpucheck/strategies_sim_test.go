//go:build sim && cgo && linux

package gpucheck_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/bench/gpucheck"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// runEngineCases runs the engine-2x2 part. The model has a vocabulary large enough that the tied embedding is
// looked up on its shards, as in a real check.
func runEngineCases(t *testing.T, changes ...func(*gpucheck.Machine)) gpucheck.Outcome {
	t.Helper()
	o := runOn(t, 4, "engine-2x2", func(m *gpucheck.Machine) {
		larger := strings.Replace(minimalConfig, `"vocab_size": 96`, `"vocab_size": 768`, 1)
		if err := os.WriteFile(filepath.Join(os.Getenv(modelVariable), "config.json"), []byte(larger), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, change := range changes {
			change(m)
		}
	})
	if len(o.Tables) != 1 || len(o.Tables[0].Rows) == 0 {
		t.Fatalf("%s without a table: %s", o.State, o.Reason)
	}
	for _, row := range o.Tables[0].Rows {
		t.Log(row...)
	}
	return o
}

func TestEngineCasesMatchCPU(t *testing.T) {
	if o := runEngineCases(t); o.State != gpucheck.OK {
		t.Errorf("%s: %s", o.State, o.Reason)
	}
}

func TestKernelFaultFailsOnlyEngineCasesThatUseIt(t *testing.T) {
	testtier.Full(t) // the gate has TestInjectedFaultFailsItsPart and TestEngineCasesMatchCPU
	ignoreTree := tampered(func(o *device.Attention) device.Op {
		if o.End.Absent() {
			return nil
		}
		plain := *o
		plain.End = device.Tensor{}
		return &plain
	})
	wrongScale := tampered(func(o *device.DequantizeNF4) device.Op { return &device.Scale{X: o.Dst, N: o.N, Factor: 1.25} })
	// Only the replicas miss the int4 deltas: the owner of a shard has already added its own.
	lostDeltas := tampered(func(o *device.Quantize) device.Op {
		if o.Bits != 4 {
			return nil
		}
		return &device.Fill{Dst: o.Dst, N: int(o.Dst.Len)}
	})
	lostGradients := tampered(func(o *device.Dequantize) device.Op {
		if o.Parts == 1 {
			return nil
		}
		first := *o
		first.Src, first.Parts = o.Src.Slice(0, o.Src.Len/int64(o.Parts)), 1
		return &first
	})
	o := runEngineCases(t, ignoreTree, wrongScale, lostDeltas, lostGradients)
	for _, row := range o.Tables[0].Rows {
		name := row[0].(string)
		faulty := strings.Contains(name, "shared prefixes") || strings.Contains(name, "NF4") || strings.Contains(name, "weight deltas")
		if strings.Contains(o.Reason, name+": ") != faulty {
			t.Errorf("%s: want failure %v; the reason is:\n%s", name, faulty, o.Reason)
		}
	}
}

func TestRingMatchesCPU(t *testing.T) {
	o := runOn(t, 4, "engine-ring", func(*gpucheck.Machine) {})
	if o.State != gpucheck.OK {
		t.Errorf("%s: %s", o.State, o.Reason)
	}
	t.Log(o.Tables)
}
