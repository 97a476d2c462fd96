package defaults

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

// Limits of the sequence length, in tokens.
const (
	lengthUnit    = 64
	packedLength  = 512     // short documents share sequences up to this length, if the steps allow
	maxTextLength = 2048    // longer text continues in the next sequence
	LongLength    = 8192    // only long examples take a sequence beyond this
	maxLength     = 1 << 20 // the most that a micro-batch holds
)

// survey is the size of a dataset.
type survey struct {
	examples  bool         // chats, pairs or whole rows, rather than a stream of text
	pairs     bool         // preference pairs, which are examples too
	estimated bool         // measured with a stand-in for a template
	scale     sample.Scale // if the data was sampled, documents, tokens, packs, trained and heldOut are scaled up
	// tokensPerDocument is set for a sample of text files. It has only parts of them, so tokens are reported in their place.
	tokensPerDocument float64
	documents         int
	tokens            int64
	lengths           []int64 // of the documents that were read, ascending
	// The mean example shares prefix tokens with others and adds own, in a long sequence.
	prefix, own float64

	needed    int // the longest document that must fit
	minLength int // the shortest multiple of lengthUnit that holds it
	length    int // of a sequence
	packs     int // training sequences per epoch
	trained   int // documents in those
	heldOut   int // held-out sequences

	gathersExperts bool // see baseModel.gathersExperts

	fixed schedule // the batch, epochs and steps that the user set, or 0
	ranks int      // among which a batch must divide; 0 or 1 if the user set none

	longestReplay int // tokens of an example of data.replay
}

func newSurvey(d *data.Data, maxPositions int, cutsOutliers bool, fixed schedule, scale sample.Scale) survey {
	lengths := slices.AppendSeq(slices.Collect(d.Train.Lengths()), d.HeldOut.Lengths())
	limit := maxPositions
	if d.Train.HasPairs() && !scale.Sampled() && !cutsOutliers && d.LongestSide() <= maxPositions { // the two answers share their positions
		limit *= 2
	}
	s := surveyOf(lengths, d.Train.HasExamples(), cutsOutliers, limit)
	s.fixed = fixed
	s.pairs = d.Train.HasPairs()
	if s.examples {
		n, saved := float64(d.Train.Documents()), float64(d.Train.SavedTokens())
		s.prefix, s.own = saved/n, (float64(d.Train.Tokens())-saved)/n
		s.tokens = max(s.tokens, d.Train.Tokens()+d.HeldOut.Tokens()) // a large tree has more than its length
	}
	if scale.Sampled() {
		s.scaleUp(d, scale, maxPositions)
	}
	if s.pairs {
		s.growForPairs(maxPositions)
	} else if s.examples { // many ranks get small steps only from short sequences
		s.length = min(s.length, (s.needed+stepsize.LengthUnit-1)/stepsize.LengthUnit*stepsize.LengthUnit)
	}
	return s
}

// supervised reports whether the documents are examples whose steps chooseSteps sizes.
func (s survey) supervised() bool { return s.examples && !s.pairs }

// longer counts the documents that exceed a sequence.
func (s survey) longer() int {
	fitting, _ := slices.BinarySearch(s.lengths, int64(s.length)+1)
	return (len(s.lengths) - fitting) * s.documents / len(s.lengths)
}

// surveyOf chooses the sequence length for at least one document; for examples, the
// shortest possible. It sorts lengths.
func surveyOf(lengths []int64, examples, cutsOutliers bool, maxPositions int) survey {
	slices.Sort(lengths)
	n := len(lengths)
	s := survey{examples: examples, documents: n, lengths: lengths}
	for _, length := range lengths {
		s.tokens += length
	}
	need := longestOrdinary(lengths)
	if !examples { // a small corpus must still fill a few steps
		need = int(min(int64(need), maxTextLength, s.tokens/(minBatch*minTextSteps)))
	} else if !cutsOutliers {
		need = int(lengths[n-1])
	}
	s.length = max((need+lengthUnit-1)/lengthUnit, 1) * lengthUnit
	for !examples && 2*s.length <= packedLength && 2*s.length*minBatch <= s.stepTokens() {
		s.length *= 2
	}
	s.length = min(s.length, maxPositions, maxLength)
	s.needed, s.minLength = need, s.length
	return s
}

// longestOrdinary returns the last of the ascending lengths that is no outlier.
func longestOrdinary(lengths []int64) int {
	n := len(lengths)
	usual := lengths[n-1-max(n/100, min(n/20, 1))]
	ordinary, _ := slices.BinarySearch(lengths, max(2*usual, packedLength)+1)
	return int(lengths[ordinary-1])
}

// growForPairs lengthens the sequences, which lowers the cost of a shared prefix and
// of padding, while minBatch of them hold few enough examples.
func (s *survey) growForPairs(maxPositions int) {
	perStep := min(max(s.documents*s.epochs()/packedSteps, maxStepExamples/2), maxStepExamples, s.documents/2)
	perStep = min(perStep, int(float64(s.documents*s.epochs())*(1-s.holdout())/minExampleSteps))
	limit := min(s.prefix+s.own*float64(perStep)/minBatch, s.prefix+packedLength, float64(min(maxPositions, LongLength)))
	s.length = max(s.length, int(limit)/lengthUnit*lengthUnit)
}

// stepExamples is the mean number of examples in a batch of sequences, once they are packed.
func (s survey) stepExamples(batch int) float64 {
	return float64(batch) * float64(s.trained) / float64(s.packs)
}

// holdout is larger for small datasets, so that the held-out loss rests on more than a row or two.
func (s survey) holdout() float64 {
	units := int64(s.documents)
	if !s.examples {
		units = s.tokens / packedLength
	}
	return holdoutOf(units)
}

// maxHeldOutUnits bounds the held-out set, all of which is evaluated before and after even a short run.
const maxHeldOutUnits = 2000

// holdoutOf returns the share to hold out of this many independent units.
func holdoutOf(units int64) float64 {
	switch {
	case units < 500:
		return 0.1
	case units < 2000:
		return 0.05
	}
	share, _ := strconv.ParseFloat(fmt.Sprintf("%.2g", maxHeldOutUnits/float64(units)), 64) // two digits
	return min(share, 0.02)
}

func (s survey) count(documents int) string {
	if s.tokensPerDocument > 0 {
		return fmt.Sprintf("about %.0f tokens", s.tokensPerDocument*float64(documents))
	}
	if s.scale.Sampled() {
		s.scale = sample.Scale{}
		return "about " + s.count(documents)
	}
	if s.pairs {
		return text.Count(documents, "pair")
	}
	if s.examples {
		return text.Count(documents, "example")
	}
	return text.Count(documents, "document")
}

func (s survey) about() string {
	if s.estimated || s.scale.Sampled() {
		return "about "
	}
	return ""
}

func (s survey) lengthReason() string {
	median, longest := s.lengths[len(s.lengths)/2], s.lengths[len(s.lengths)-1]
	sizes := fmt.Sprintf("median %s%d, longest %[1]s%[3]d tokens", s.about(),
		median, max(longest, int64(s.needed)))
	if s.scale.Sampled() {
		sizes = fmt.Sprintf("in a sample, median %d, longest %d tokens", median, longest)
	}
	if s.longestReplay > 0 {
		sizes += fmt.Sprintf("; replay has up to %d", s.longestReplay)
	}
	switch {
	case !s.examples:
		return "text is packed and split to this length (" + sizes + ")"
	case s.scale.Sampled() && s.longer() == 0 && int64(s.length) > longest:
		return "leaves a margin for longer examples (" + sizes + ")"
	case s.longer() > 0 || s.scale.Sampled():
		return fmt.Sprintf("holds %d of %s whole (%s)", s.documents-s.longer(), s.count(s.documents), sizes)
	}
	return "holds every example (" + sizes + ")"
}

// withMargin lengthens the longest ordinary row of a sample by a quarter, for the rows that were not read.
func withMargin(tokens int, scale sample.Scale) int {
	if scale.Sampled() {
		return tokens + (tokens+3)/4
	}
	return tokens
}

// scaleUp makes the survey of a sample one of all data.
func (s *survey) scaleUp(d *data.Data, scale sample.Scale, maxPositions int) {
	s.scale = scale
	s.documents = scale.Total(s.documents-d.HeldOut.Documents(), d.HeldOut.Documents())
	s.tokens = scale.Total(s.tokens-d.HeldOut.Tokens(), d.HeldOut.Tokens())
	if !s.examples && d.Stats.TextRows == 0 {
		s.tokensPerDocument = float64(s.tokens) / float64(s.documents)
	}
	if s.examples {
		s.needed = withMargin(s.needed, scale)
		s.length = min(roundUp(s.needed, lengthUnit), maxPositions, maxLength)
		s.minLength = s.length
	}
}

// Size describes the data that Choose has read.
func (c *Chooser) Size() string {
	s := c.survey
	switch {
	case c.cfg.Train.Generates():
		return describePrompts(c.Data, s.scale)
	case c.CountsTokens():
		return s.count(s.documents)
	}
	return fmt.Sprintf("%s, %s%d tokens", s.count(s.documents), s.about(), s.tokens)
}

// About returns "about " if the sizes are estimates, and otherwise "".
func (c *Chooser) About() string { return c.survey.about() }

// CountsTokens reports whether the data is a sample of text files, which have no rows.
func (c *Chooser) CountsTokens() bool { return c.survey.tokensPerDocument > 0 }

// HasExamples reports whether the data has chats, pairs or whole rows, rather than a stream of text.
func (c *Chooser) HasExamples() bool { return c.survey.examples }

// Counts returns the training and held-out documents or prompts of all data, and the training sequences of an epoch.
func (c *Chooser) Counts() (trained, heldOut, packs int) {
	s := c.survey
	if c.cfg.Train.Generates() {
		p := c.Data.Prompts
		return s.scale.Train.Times(len(p.Train)), s.scale.HeldOut.Times(len(p.HeldOut)), 0
	}
	if d := c.Data; d.Train.IsPlainText() {
		return s.scale.Train.Times(d.Train.UncutDocuments()), s.scale.HeldOut.Times(d.HeldOut.UncutDocuments()), s.packs
	}
	return s.trained, s.scale.HeldOut.Times(c.Data.HeldOut.Documents()), s.packs
}

func describePrompts(d *data.Data, scale sample.Scale) string {
	if scale.Sampled() {
		return "about " + text.Count(scale.Total(len(d.Prompts.Train), len(d.Prompts.HeldOut)), "prompt")
	}
	return text.Count(d.Stats.Documents, "prompt")
}
