package optest

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestTheReferenceEqualsItselfOnEveryCase(t *testing.T) {
	testtier.Long(t)
	rng := Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16, device.F64} {
		for _, c := range sampledCases(t, rng, typ) {
			again := NewMemory(t, rng).Clone(c.Op)
			c.Op.Reference()
			again.Reference()
			if err := Compare(again, c.Op, nil); err != nil {
				t.Errorf("%s: %v", c.Name, err)
			}
			switch c.Op.(type) {
			case *device.CheckFinite, *device.Quantize, *device.Dequantize:
				continue // their inputs hold NaNs
			}
			for _, o := range device.Operands(c.Op) {
				if o.Scratch {
					continue // a reference needs none
				}
				for i := range int(o.T.Len) {
					if x := At(*o.T, i); x != x {
						t.Fatalf("%s: %s[%d] is not a number: not written", c.Name, o.Name, i)
					}
				}
			}
		}
	}
}

// sampledCases returns the first of each generator's random cases, or all with FULL=1.
// The tests of package cpu run the reference and Compare on all of them.
func sampledCases(t *testing.T, rng *rand.Rand, typ device.DType) []Case {
	return slices.DeleteFunc(Cases(t, rng, typ), func(c Case) bool { return !testtier.IsFull() && !strings.HasSuffix(c.Name, "/0") })
}

// checkMinBounds requires that CompareWithinBounds accepts nothing that exceeds bounds.
func checkMinBounds(t *testing.T, c Case, bounds Bounds) {
	for name, limits := range minBounds(c.Op) {
		if bound := bounds[name]; len(bound) != len(limits) || slices.Min(bound) < slices.Max(limits) {
			t.Errorf("%s: minBounds exceeds Bounds for %s", c.Name, name)
		}
	}
}

func TestCompareFindsOneElementThatIsWrong(t *testing.T) {
	testtier.Long(t)
	rng := Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, c := range sampledCases(t, rng, typ) {
			memory := NewMemory(t, rng)
			bounds, again := memory.Bounds(c.Op), memory.Clone(c.Op)
			c.Op.Reference()
			again.Reference()
			checkMinBounds(t, c, bounds)
			for _, o := range device.Operands(again) {
				if o.Scratch {
					continue
				}
				i := rng.IntN(int(o.T.Len))
				old := append([]byte(nil), Bytes(*o.T)...)
				if o.T.Type == device.I32 {
					o.T.I32()[i]++
				} else {
					x := At(*o.T, i)
					if math.IsNaN(x) || math.IsInf(x, 0) {
						x = 0
					}
					wrong := 0.1*math.Abs(x) + 0.1 // more than bf16 rounds
					if bound, ok := bounds[o.Name]; ok {
						wrong += bound[i]
					}
					Set(*o.T, i, x+wrong)
				}
				err := Compare(again, c.Op, bounds)
				if err == nil || !strings.Contains(err.Error(), o.Name) {
					t.Errorf("%s: %s[%d] is wrong: %v", c.Name, o.Name, i, err)
				}
				copy(Bytes(*o.T), old)
			}
		}
	}
}

func TestCompareFindsRoundingTowardsZero(t *testing.T) {
	memory := NewMemory(t, Rand(t))
	for _, n := range []int{50, 1000} {
		op := &device.SwiGLU{Gate: memory.Normal(device.F32, n, 0, 1), Up: memory.Normal(device.F32, n, 0, 1), Out: memory.Blank(device.F32, n), N: n}
		want := &device.SwiGLU{Gate: memory.Blank(device.BF16, n), Up: memory.Blank(device.BF16, n), Out: memory.Blank(device.BF16, n), N: n}
		for i := range n { // the same inputs
			Set(want.Gate, i, At(op.Gate, i))
			Set(want.Up, i, At(op.Up, i))
			Set(op.Gate, i, At(want.Gate, i))
			Set(op.Up, i, At(want.Up, i))
		}
		bounds := memory.Bounds(want)
		got := memory.Clone(want)
		op.Reference()
		want.Reference()
		out := device.Operands(got)[2].T
		for nearest, wrong := range map[bool]bool{true: false, false: true} {
			for i, x := range op.Out.F32() {
				out.BF16()[i] = uint16(math.Float32bits(x) >> 16)
				if nearest {
					out.BF16()[i] = device.ToBF16(x)
				}
			}
			if err := Compare(got, want, bounds); (err != nil) != wrong {
				t.Errorf("%d numbers, rounded to nearest %v: %v", n, nearest, err)
			}
		}
	}
}
