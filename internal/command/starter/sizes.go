package starter

import (
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/text"
)

// Limits of the sequence length, in tokens.
const (
	lengthUnit       = 64
	packedLength     = 512  // short documents share sequences up to this length, if the steps allow
	maxTextLength    = 2048 // longer text continues in the next sequence
	maxExampleLength = 8192
)

// Limits of the batch and the schedule.
const (
	minBatch      = 8 // divides among 1, 2, 4 or 8 ranks
	maxStepTokens = 32768
	// A step grows beyond minBatch short sequences only while the run keeps this many.
	targetSteps = 300
	// A small dataset is repeated for this many steps. Plain text overfits sooner,
	// because the loss covers all of it.
	minExampleSteps, minTextSteps = 30, 10

	maxWarmup, maxEvalEvery = 100, 500
)

// survey is the size of a dataset.
type survey struct {
	examples  bool // chats or pairs, rather than plain text
	estimated bool // measured with a stand-in for a template
	documents int
	tokens    int64
	median    int
	longest   int

	length int // of a sequence
	longer int // documents that exceed it
	packs  int // training sequences per epoch
}

func newSurvey(d *data.Data, maxPositions int) survey {
	lengths := slices.AppendSeq(slices.Collect(d.Train.Lengths()), d.HeldOut.Lengths())
	return surveyOf(lengths, d.Train.HasExamples(), maxPositions)
}

// surveyOf chooses the sequence length for at least one document. It sorts lengths.
func surveyOf(lengths []int64, examples bool, maxPositions int) survey {
	slices.Sort(lengths)
	n := len(lengths)
	s := survey{examples: examples, documents: n, median: int(lengths[n/2]), longest: int(lengths[n-1])}
	for _, length := range lengths {
		s.tokens += length
	}
	// A few outliers must not set the memory of every step.
	usual := lengths[n-1-max(n/100, min(n/20, 1))]
	ordinary, _ := slices.BinarySearch(lengths, max(2*usual, packedLength)+1)
	need := int(lengths[ordinary-1])
	if examples {
		need = min(need, maxExampleLength)
	} else { // a small corpus must still fill a few steps
		need = int(min(int64(need), maxTextLength, s.tokens/(minBatch*minTextSteps)))
	}
	s.length = max((need+lengthUnit-1)/lengthUnit, 1) * lengthUnit
	for 2*s.length <= packedLength && 2*s.length*minBatch <= s.stepTokens() {
		s.length *= 2
	}
	s.length = min(s.length, maxPositions)
	fitting, _ := slices.BinarySearch(lengths, int64(s.length)+1)
	s.longer = n - fitting
	return s
}

// epochs is the usual number of passes: fewer over more data.
func (s survey) epochs() int {
	switch {
	case s.tokens >= 20e6:
		return 1
	case s.tokens >= 5e6:
		return 2
	}
	return 3
}

// stepTokens is the largest step that leaves targetSteps.
func (s survey) stepTokens() int {
	return int(min(s.tokens*int64(s.epochs())/targetSteps, maxStepTokens))
}

// holdout is larger for small datasets, so that the held-out loss rests on more than a row or two.
func (s survey) holdout() float64 {
	units := int64(s.documents)
	if !s.examples {
		units = s.tokens / packedLength
	}
	switch {
	case units < 500:
		return 0.1
	case units < 2000:
		return 0.05
	}
	return 0.02
}

type schedule struct {
	batch, epochs, steps, warmup, evalEvery int
	repeated                                bool // there are extra epochs, for a minimum of steps
}

func (s survey) schedule() schedule {
	r := schedule{batch: minBatch, epochs: s.epochs()}
	for 2*r.batch*s.length <= s.stepTokens() {
		r.batch *= 2
	}
	minSteps := minTextSteps
	if s.examples {
		minSteps = minExampleSteps
	}
	if needed := (minSteps*r.batch + s.packs - 1) / s.packs; needed > r.epochs {
		r.epochs, r.repeated = needed, true
	}
	r.steps = r.epochs * s.packs / r.batch
	r.warmup = min((r.steps+19)/20, maxWarmup)
	r.evalEvery = min(r.steps/5, maxEvalEvery)
	return r
}

// learningRate falls with the model's size, and has one significant digit. For
// fine-tuning it passes through the 2e-5 of AWS's example for Qwen2.5-1.5B.
func learningRate(parameters int64, pretrained bool) float64 {
	n := float64(parameters)
	rate := min(max(2e-5*1.5e9/n, 1e-5), 1e-4)
	if !pretrained {
		rate = min(max(3e-4*math.Sqrt(3e8/n), 3e-4), 3e-3)
	}
	rate, _ = strconv.ParseFloat(strconv.FormatFloat(rate, 'e', 0, 64), 64)
	return rate
}

func (s survey) count(documents int) string {
	if s.examples {
		return text.Count(documents, "example")
	}
	return text.Count(documents, "document")
}

func (s survey) about() string {
	if s.estimated {
		return "about "
	}
	return ""
}

func (s survey) lengthReason() string {
	sizes := fmt.Sprintf("median %s%d, longest %[1]s%[3]d tokens", s.about(), s.median, s.longest)
	switch {
	case !s.examples:
		return "text is packed and split to this length (" + sizes + ")"
	case s.longer > 0:
		return fmt.Sprintf("holds %d of %s whole (%s)", s.documents-s.longer, s.count(s.documents), sizes)
	}
	return "holds every example (" + sizes + ")"
}
