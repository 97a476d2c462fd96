package score

import (
	"cmp"
	"math"
	"math/big"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/record"
)

const (
	// minDistinctNumbers separates quantities from two classes that are named 0 and 1.
	minDistinctNumbers = 3
	// maxMagnitude keeps sums of squares finite.
	maxMagnitude = 1e100
)

// quantityForm matches an amount of money, a percentage or a measurement, such as $12.50, 7% or 3.2 kg.
var quantityForm = lazyregexp.New(`^(-?)([$€£¥]?)([\d,.]+) ?([%€£]|°?[A-Za-z]{0,3})$`)

// quantity returns the value of a plain number with a unit. unit is "" for any other text.
func (a Answer) quantity() (x float64, unit string) {
	m := quantityForm.FindStringSubmatch(a.text)
	if m == nil || !plainNumber.MatchString(m[3]) {
		return 0, ""
	}
	if x, ok := parseValueOf(m[1] + m[3]).float(); ok {
		return x, m[2] + m[4]
	}
	return 0, ""
}

// number returns the value of an expected answer that is compared as a number, or else is a quantity with that unit.
func (a Answer) number() (x float64, unit string, ok bool) {
	if x, ok = a.meaning.float(); ok {
		return x, "", true
	}
	x, unit = a.quantity()
	return x, unit, unit != ""
}

func (v value) float() (x float64, ok bool) {
	if !v.isNumber {
		return 0, false
	}
	exact, ok := new(big.Rat).SetString(v.body)
	if !ok {
		return 0, false
	}
	x, _ = exact.Float64()
	return x, math.Abs(x) < maxMagnitude
}

// numberIn returns the value of a reply, if it is a number in a notation that the expected answer accepts.
func (a Answer) numberIn(reply Answer) (x float64, ok bool) {
	if _, wanted, _ := a.number(); wanted != "" {
		x, unit := reply.quantity()
		return x, unit == wanted
	}
	if a.plainOnly && !plainNumber.MatchString(reply.text) {
		return 0, false
	}
	return parseValueOf(reply.text).float()
}

// A Scale describes expected answers that are all numbers.
type Scale struct {
	low, high, variance float64
	values              []float64
}

// NewScale returns nil unless all answers are numbers with one unit or none, and a few differ.
func NewScale(want []Answer) *Scale {
	s := &Scale{}
	var firstUnit string
	for i, w := range want {
		x, unit, ok := w.number()
		if i == 0 {
			firstUnit = unit
		}
		if !ok || unit != firstUnit {
			return nil
		}
		s.values = append(s.values, x)
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(s.values)))
	if len(distinct) < minDistinctNumbers {
		return nil
	}
	s.low, s.high = distinct[0], distinct[len(distinct)-1]
	if s.variance = covariance(s.values, s.values); s.variance < 1/maxMagnitude {
		return nil
	}
	return s
}

// IsContinuous reports whether most numbers have a fraction, as measurements and mean ratings do.
func (s *Scale) IsContinuous() bool {
	fractions := 0
	for _, x := range s.values {
		if x != math.Trunc(x) {
			fractions++
		}
	}
	return 2*fractions > len(s.values)
}

// NumbersAreLabels reports whether expected numbers name classes, as the ICD-9 codes 401.9 and 250.00 do. known counts the
// answers of these and of other rows. A quantity is about as frequent as the next value on its scale, whereas a code
// repeats alone.
func NumbersAreLabels(want []Answer, known map[string]int) bool {
	var values []float64
	for text := range known {
		if x, _, ok := Verbatim(text).ByNumber().number(); ok {
			values = append(values, x)
		}
	}
	slices.Sort(values)
	repeated := 0
	for _, w := range want {
		if known[w.text] > 1 {
			repeated++
		}
	}
	hasNeighbors := func(stepsPerUnit float64) bool {
		step, neighbors := 1/stepsPerUnit, 0
		for _, w := range want {
			x, _, _ := w.number()
			for _, next := range []float64{x - step, x + step} {
				// The tolerance covers rounded thirds.
				if i, _ := slices.BinarySearch(values, next-step/20); i < len(values) && values[i] <= next+step/20 {
					neighbors++
				}
			}
		}
		return neighbors >= repeated // half of the two neighbors of each
	}
	return hasSignificantZeros(want) || 4*repeated > len(want) && !slices.ContainsFunc(scaleSteps, hasNeighbors)
}

// scaleSteps are the numbers of steps into which ratings, their means and measurements divide a unit.
var scaleSteps = []float64{1, 2, 3, 4, 5, 6, 8, 10, 20, 100, 1000}

// hasSignificantZeros reports whether over one in 20 numbers end like 250.00, although many have fewer decimals.
// Quantities are printed either with a fixed number of decimals or without such zeros.
func hasSignificantZeros(want []Answer) bool {
	padded, short := 0, 0
	for _, w := range want {
		if _, fraction, _ := strings.Cut(w.text, "."); len(fraction) == 1 {
			short++
		} else if len(fraction) == 2 && fraction[1] == '0' {
			padded++
		}
	}
	return 20*padded > len(want) && 4*short > len(want)
}

// predicted returns the value of a reply. One that is no number, or is further off than the far end of the
// expected range, counts as that end. A model thus gains nothing by not answering, and one reply cannot decide a mean.
func (s *Scale) predicted(want, got Answer) (x float64, isNumber bool) {
	expected, _, _ := want.number()
	far := s.low
	if s.high-expected > expected-s.low {
		far = s.high
	}
	x, isNumber = want.numberIn(got)
	if !isNumber || math.Abs(x-expected) > math.Abs(far-expected) {
		return far, isNumber
	}
	return x, true
}

// grade gives a wrong reply its share of R², so that the mean over all rows is R².
func (s *Scale) grade(want, got Answer) record.Grade {
	expected, _, _ := want.number()
	x, _ := s.predicted(want, got)
	grade := record.Grade{Score: 1 - (x-expected)*(x-expected)/s.variance, Failure: TooLow}
	if written, isNumber := want.numberIn(got); !isNumber {
		grade.Failure = NotANumber
	} else if written > expected {
		grade.Failure = TooHigh
	}
	return grade
}

// CompareNumbers returns the errors and correlations of the replies, or nil if NewScale does.
// influence[i] is how much R² falls without example i.
func CompareNumbers(want, got []Answer) (_ *record.NumberScore, influence []float64) {
	scale := NewScale(want)
	if scale == nil {
		return nil, nil
	}
	s, n := &record.NumberScore{Examples: len(want)}, float64(len(want))
	expected, predicted := scale.values, make([]float64, len(want))
	median := slices.Sorted(slices.Values(expected))[len(want)/2]
	var squares float64
	for i := range want {
		x, isNumber := scale.predicted(want[i], got[i])
		if isNumber {
			s.Valid++
		}
		predicted[i] = x
		squares += (x - expected[i]) * (x - expected[i])
		s.MAE += math.Abs(x-expected[i]) / n
		s.BaselineMAE += math.Abs(median-expected[i]) / n
	}
	s.RMSE = math.Sqrt(squares / n)
	s.RSquared = 1 - squares/n/scale.variance
	s.Pearson = correlation(expected, predicted)
	s.Spearman = correlation(ranks(expected), ranks(predicted))
	center, spread := mean(expected), n*scale.variance
	for i, x := range expected {
		otherSquares := squares - (predicted[i]-x)*(predicted[i]-x)
		otherSpread := max(spread-(x-center)*(x-center)*n/(n-1), 1e-9*spread) // rounding may leave nothing
		influence = append(influence, s.RSquared-(1-otherSquares/otherSpread))
	}
	return s, influence
}

func mean(values []float64) (sum float64) {
	for _, x := range values {
		sum += x
	}
	return sum / float64(len(values))
}

func covariance(a, b []float64) (sum float64) {
	meanA, meanB := mean(a), mean(b)
	for i := range a {
		sum += (a[i] - meanA) * (b[i] - meanB)
	}
	return sum / float64(len(a))
}

// correlation is Pearson's, or 0 if the replies are constant.
func correlation(expected, predicted []float64) float64 {
	spread := math.Sqrt(covariance(expected, expected)) * math.Sqrt(covariance(predicted, predicted))
	if spread == 0 || slices.Min(predicted) == slices.Max(predicted) {
		return 0
	}
	return covariance(expected, predicted) / spread
}

// ranks gives equal values the mean of their ranks.
func ranks(values []float64) []float64 {
	sorted := slices.Sorted(slices.Values(values))
	ranked := make([]float64, len(values))
	for i, x := range values {
		first, _ := slices.BinarySearch(sorted, x)
		end, _ := slices.BinarySearchFunc(sorted, x, func(y, x float64) int { return cmp.Or(cmp.Compare(y, x), -1) })
		ranked[i] = float64(first+end) / 2
	}
	return ranked
}
