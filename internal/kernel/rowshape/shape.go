// Package rowshape runs a micro-batch on fewer rows than it was planned for. It chooses a shape that
// covers the filled rows, and resizes operations to it. It knows neither plans nor devices.
package rowshape

// MaxSizes bounds the number of lengths of a Grid with a coarse step, and any Grid's numbers of sequences.
const MaxSizes = 32

// Shape is Seqs consecutive sequences of Len rows each.
type Shape struct{ Seqs, Len int }

// Rows returns the rows of all sequences.
func (s Shape) Rows() int { return s.Seqs * s.Len }

// Usage says how much of a Grid's full shape is filled.
type Usage struct {
	Seqs int // up to the last sequence that is not empty, in units of Grid.seqStep
	Rows int // of all sequences, in units of Grid.Step
}

// Max returns a usage that covers both u and other.
func (u Usage) Max(other Usage) Usage { return Usage{max(u.Seqs, other.Seqs), max(u.Rows, other.Rows)} }

// Grid is the set of shapes in which planned sequences can run: a number of whole sequences, which
// stay in place, or one sequence that joins the filled rows of all.
type Grid struct {
	Full Shape
	Step int // the lengths of a joined sequence are its multiples
	// MinSaving is the share of the rows that joining must save. Kernels have less parallel work in one sequence.
	MinSaving float64
}

// CoarseStep returns a Step that gives a shape at most MaxSizes lengths. A step below a GEMM's tile would
// add CUDA graphs and save no time, so only tiny shapes get one.
func CoarseStep(full Shape) int {
	const tile, fewestSizes, alignment = 64, 8, 8
	step := max(ceilDiv(full.Rows(), MaxSizes), min(tile, ceilDiv(full.Rows(), fewestSizes)))
	return ceilDiv(step, alignment) * alignment
}

func (g Grid) seqStep() int { return ceilDiv(g.Full.Seqs, MaxSizes) }

// Measure returns the usage of sequences with these numbers of filled rows. Empty sequences get the
// smallest usage, because a step's first micro-batch must overwrite the gradients.
func (g Grid) Measure(filled []int) Usage {
	seqs, rows := 1, 0
	for i, n := range filled {
		if n > 0 {
			seqs = i + 1
			rows += n
		}
	}
	return Usage{ceilDiv(seqs, g.seqStep()), ceilDiv(max(rows, 1), g.Step)}
}

// Choose returns the shape for a usage.
func (g Grid) Choose(u Usage) Shape {
	whole := Shape{min(u.Seqs*g.seqStep(), g.Full.Seqs), g.Full.Len}
	joined := Shape{1, min(u.Rows*g.Step, whole.Rows())}
	if whole.Seqs == 1 || float64(joined.Rows()) <= (1-g.MinSaving)*float64(whole.Rows()) {
		return joined
	}
	return whole
}

// Shapes returns a list that includes every result of Choose.
func (g Grid) Shapes() (shapes []Shape) {
	for n := g.Step; n < g.Full.Rows(); n += g.Step {
		shapes = append(shapes, Shape{1, n})
	}
	for n := g.seqStep(); n < g.Full.Seqs; n += g.seqStep() {
		shapes = append(shapes, Shape{n, g.Full.Len})
	}
	return append(shapes, g.Full)
}

// Filled returns the number of a sequence's rows up to its last target. No loss depends on the others.
func Filled(targets []int32) int {
	n := len(targets)
	for n > 0 && targets[n-1] < 0 {
		n--
	}
	return n
}

func ceilDiv(n, per int) int { return (n + per - 1) / per }
