package train

import (
	"context"
	"math"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/packed"
)

// minIntervalUnits is the number of examples, or sequences of plain text, below which a loss has no interval.
const minIntervalUnits = 5

// EvaluateWithMargin is Evaluate for all of set. It also sets the result's Margin, unless the examples
// or sequences are too few, or are pairs.
func EvaluateWithMargin(ctx context.Context, e *fsdp.Engine, set *pack.Dataset) (Evaluation, error) {
	if set.HasPairs() {
		return Evaluate(ctx, e, set, 0)
	}
	const units, lossSquares, products, targetSquares = 0, 1, 2, 3
	sums := make([]float64, 4)
	ev, err := evaluateTokens(ctx, e, set, 0, func(packs []pack.PackRef, losses []float32) {
		for seq, ref := range packs {
			examples := packed.Sequence{{Rows: set.Length()}}
			if set.HasExamples() {
				examples = set.PackExamples(ref.Epoch, ref.Pack)
			}
			row := seq * set.Length()
			for _, x := range examples {
				end := min(row+x.Rows-x.Shared, (seq+1)*set.Length())
				loss, targets := sumLosses(losses[row:end])
				sums[units]++
				sums[lossSquares] += loss * loss
				sums[products] += loss * targets
				sums[targetSquares] += targets * targets
				row = end
			}
		}
	})
	if err == nil {
		err = e.Sum(sums)
	}
	if n := sums[units]; err == nil && n >= minIntervalUnits { // the standard error of a ratio
		residuals := sums[lossSquares] - 2*ev.Loss*sums[products] + ev.Loss*ev.Loss*sums[targetSquares]
		ev.Margin = stats.T95(n-1) * math.Sqrt(max(residuals, 0)*n/(n-1)) / float64(ev.Targets)
	}
	return ev, err
}

// sumLosses counts the rows with a loss as the targets.
func sumLosses(losses []float32) (sum, targets float64) {
	for _, loss := range losses {
		if loss != 0 {
			sum, targets = sum+float64(loss), targets+1
		}
	}
	return sum, targets
}
