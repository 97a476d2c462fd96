package report

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/bench"
)

// number formats x with three significant digits, or more if its integer part is longer,
// and no exponent: 0.0123, 1.60, 203, 15342.
func number(x float64) string {
	if x == 0 || math.IsNaN(x) || math.IsInf(x, 0) {
		return strconv.FormatFloat(x, 'f', -1, 64)
	}
	// Take the exponent after rounding: 9.999 rounds to 10.0, whose exponent is 1.
	_, exponent, _ := strings.Cut(strconv.FormatFloat(x, 'e', 2, 64), "e")
	tens, _ := strconv.Atoi(exponent)
	return strconv.FormatFloat(x, 'f', max(0, 2-tens), 64)
}

// scaled multiplies s by unit and formats it as "median (min–max)", or as a single number if s has one value.
func scaled(s bench.Spread, unit float64) string {
	switch s.Count {
	case 0:
		return none
	case 1:
		return number(s.Median * unit)
	}
	return fmt.Sprintf("%s (%s–%s)", number(s.Median*unit), number(s.Low*unit), number(s.High*unit))
}

// none is the placeholder for a missing value in a table.
const none = "–"

func median(xs []float64) float64 { return bench.SpreadOf(xs).Median }
