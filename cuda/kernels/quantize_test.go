package kernels

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// verifyAlignments verifies op with and without vector accesses.
func verifyAlignments(t *testing.T, memory optest.Memory, rng *rand.Rand, op device.Op) {
	t.Helper()
	unaligned := func(op device.Op) device.Op { return misaligned(memory, op) }
	for _, copyOf := range []func(device.Op) device.Op{memory.Clone, unaligned} {
		if err := verifyCopies(memory, rng, op, copyOf, schedules[0]); err != nil {
			t.Errorf("%s: %v", device.Format(op), err)
		}
	}
}

// The first quantization group has block maxima at the edge cases of the scale: its lower and upper limits, and values
// where rounding it up just does or does not carry. The other groups have opcheck's random blocks.
func TestQuantizeMatchesReference(t *testing.T) {
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	below := func(x float32) float32 { return math.Nextafter32(x, 0) }
	for _, bits := range []int{8, 4} {
		limit := float32(int(1)<<(bits-1) - 1)
		edges := []float32{
			0x1p-100, below(0x1p-100), 0x1p127, below(0x1p127), below(limit), limit, math.Nextafter32(limit, 128), limit * (1 + 0x1p-22),
		}
		for _, base := range []struct {
			typ     device.DType
			present bool
		}{{device.F32, false}, {device.F32, true}, {device.BF16, true}} {
			op := memory.Quantize(base.typ, 4*device.QuantGroup, bits, base.present)
			for i := range device.QuantGroup {
				block := i / device.QuantBlock
				largest := float64(edges[block])
				// Each quantization block has its maximum at a different one of a lane's four positions.
				if i%device.QuantBlock != 17*block {
					largest *= rng.Float64() - 0.5
				}
				optest.Set(op.Src, i, largest)
				if base.present {
					// In bf16, Base is set to the rounding error of Src, which cancels it. In fp32, Base is zero.
					optest.Set(op.Base, i, largest)
					optest.Set(op.Base, i, optest.At(op.Base, i)-largest)
				}
			}
			verifyAlignments(t, memory, rng, op)
		}
	}
}

// The part counts cover the dequantize loop, which is unrolled by four, and its remainder.
func TestDequantizeMatchesReference(t *testing.T) {
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, bits := range []int{8, 4} {
			for _, parts := range []int{1, 3, 4, 5, 10} {
				for _, accumulate := range []bool{false, true} {
					op := memory.Dequantize(typ, 2*device.QuantGroup, bits, parts, accumulate)
					// If a block's scale is zero in all parts, accumulating must preserve the negative zeros in Dst.
					for part := range parts {
						op.Src.I32()[part*device.QuantizedLen(op.N, bits)] &^= 0xffff
					}
					for i := range device.QuantBlock {
						optest.Set(op.Dst, i, math.Copysign(0, -1))
					}
					verifyAlignments(t, memory, rng, op)
				}
			}
		}
	}
}
