package optest

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// CompareWithinBounds is Compare(got, want, m.Bounds(op)), where op has the inputs of both and has not run.
// Bounds runs the reference at least five times, so it is called only if got exceeds the tighter minBounds.
func CompareWithinBounds(m Memory, got, want, op device.Op) error {
	if Compare(got, want, minBounds(want)) == nil {
		return nil
	}
	return Compare(got, want, m.Bounds(op))
}

// minBounds returns a lower limit of Memory.Bounds from the reference's results: Tolerance times their root mean square.
func minBounds(want device.Op) Bounds {
	tolerance := Tolerance(want)
	if tolerance == 0 {
		return nil
	}
	_, isAdamW := want.(*device.AdamW)
	operands, byAddr := device.Operands(want), map[device.Addr][]float64{}
	for _, o := range operands {
		// Compare derives the exact bits of AdamW's copy.
		if o.Access&device.Write == 0 || o.Scratch || !o.T.Type.Float() || isAdamW && o.Name == "Copy" {
			continue
		}
		// Bounds uses the results in float64, and the factor allows for want's rounding. An operand that is not finite gets no bound.
		if limit := 0.98 * tolerance * rms(*o.T); !math.IsNaN(limit) && !math.IsInf(limit, 0) {
			byAddr[o.T.Addr] = slices.Repeat([]float64{limit}, int(o.T.Len))
		}
	}
	bounds := Bounds{}
	for _, o := range operands { // an input can share the memory of a result
		if bound := byAddr[o.T.Addr]; bound != nil {
			bounds[o.Name] = bound
		}
	}
	return bounds
}

func rms(t device.Tensor) float64 {
	squares := 0.0
	switch t.Type {
	case device.F32:
		for _, x := range t.F32() {
			squares += float64(x) * float64(x)
		}
	case device.BF16:
		for _, bits := range t.BF16() {
			x := float64(device.FromBF16(bits))
			squares += x * x
		}
	}
	return math.Sqrt(squares / float64(t.Len))
}
