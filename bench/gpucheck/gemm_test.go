package gpucheck

import (
	"math"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

func TestGEMMShapesIncludeLoRAAndDecoding(t *testing.T) {
	c := &check{Sizes: Full(), Machine: &Machine{Report: cuda.Report{Devices: []cuda.Properties{{Memory: 22 << 30}}}}}
	gemms, err := c.Models[0].gemms(c)
	if err != nil {
		t.Fatal(err)
	}
	for name, is := range map[string]func(*device.MatMul) bool{
		"LoRA's down projection": func(o *device.MatMul) bool { return o.M > 1 && o.N == loraRank },
		"joined q, k and v":      func(o *device.MatMul) bool { return o.M > 1 && o.N == 3*loraRank },
		"LoRA's up projection":   func(o *device.MatMul) bool { return o.M > 1 && o.K == loraRank },
		"LoRA's weight gradient": func(o *device.MatMul) bool { return o.TransA && o.M == loraRank },
		"one row with a bias":    func(o *device.MatMul) bool { return o.M == 1 && !o.Bias.Absent() },
	} {
		if !slices.ContainsFunc(gemms, is) {
			t.Errorf("no GEMM for %s", name)
		}
	}
}

func TestGEMMErrorBoundAllowsSumsOfSquares(t *testing.T) {
	for _, k := range []int{512, 1536, 8960} {
		o := &device.MatMul{K: k, A: device.Tensor{Type: device.F32}, C: device.Tensor{Type: device.F32}}
		for row := range 200 {
			rounded, exact := float32(0), 0.0
			for i := range k {
				x := randomAt(row*k + i)
				rounded += float32(x * x)
				exact += x * x
			}
			if off, bound := math.Abs(float64(rounded)-exact), errorBound(o, exact); off > bound || bound > 1e-4*exact {
				t.Fatalf("K = %d, row %d: the sum is %g, its error %g, and the bound %g", k, row, exact, off, bound)
			}
		}
	}
}
