package boxes

import (
	"math"
	"slices"
	"strconv"
)

// The values of data.images.coordinates.
const (
	Pixels      = "pixels" // of the upright original
	Thousandths = "thousandths"
	Percent     = "percent"
	Fractions   = "fractions"
)

// Extent is the x and y of an image's bottom right corner in some unit.
type Extent [2]float64

// ExtentOf returns the extent of an image of this many pixels.
func ExtentOf(unit string, width, height int) Extent {
	switch unit {
	case Thousandths:
		return Extent{Range, Range}
	case Percent:
		return Extent{100, 100}
	case Fractions:
		return Extent{1, 1}
	}
	return Extent{float64(width), float64(height)}
}

// Outside returns the first coordinate that is not within e, or 0 if there is none.
func (e Extent) Outside(shapes []Shape) float64 {
	for _, s := range shapes {
		for i, n := range s.numbers {
			if n.value < 0 || n.value > e[i%2] {
				return n.value
			}
		}
	}
	return 0
}

// AreFractions reports whether all coordinates are from 0 to 1, and some lie between.
func AreFractions(shapes []Shape) bool {
	return Extent{1, 1}.Outside(shapes) == 0 && slices.ContainsFunc(shapes, func(s Shape) bool {
		return slices.ContainsFunc(s.numbers, func(n number) bool { return n.value != math.Trunc(n.value) })
	})
}

// Scale has the factors for x and y that convert one unit to another.
type Scale [2]float64

// To returns the scale from the unit of e to that of target.
func (e Extent) To(target Extent) Scale { return Scale{target[0] / e[0], target[1] / e[1]} }

// Apply converts a box without rounding.
func (f Scale) Apply(b Box) Box {
	return Box{Label: b.Label, X1: f[0] * b.X1, Y1: f[1] * b.Y1, X2: f[0] * b.X2, Y2: f[1] * b.Y2, Assumed: b.Assumed}
}

// Rewrite converts shapes that Find returned for text, and keeps all else. It rounds to the nearest
// integer, but outward if a box would lose its area.
func (f Scale) Rewrite(text string, shapes []Shape) string {
	var all []number
	for _, s := range shapes {
		scaled := slices.Clone(s.numbers)
		for i := range scaled {
			scaled[i].value *= f[i%2]
		}
		for i := 0; i < 2 && len(scaled) == 4; i++ {
			low, high := &scaled[i].value, &scaled[i+2].value
			if *low < *high && math.Round(*low) == math.Round(*high) {
				*low = math.Floor(*low)
				*high = math.Ceil(*high)
			}
		}
		all = append(all, scaled...)
	}
	slices.SortFunc(all, func(a, b number) int { return a.start - b.start })
	var out []byte
	done := 0
	for _, n := range all {
		if n.start < done || math.Abs(n.value) > math.MaxInt32 { // in two shapes, or far outside any image
			continue
		}
		out = append(out, text[done:n.start]...)
		out = strconv.AppendInt(out, int64(math.Round(n.value)), 10)
		done = n.end
	}
	return string(out) + text[done:]
}
