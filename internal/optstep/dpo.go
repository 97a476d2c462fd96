package optstep

import "math"

// DPO is the loss of Direct Preference Optimization (Rafailov et al., arXiv 2305.18290), plus an
// optional supervised loss on the chosen answers.
type DPO struct {
	Beta float64
	// SFTScale multiplies a chosen answer's summed cross-entropy before it is added to its pair's loss.
	SFTScale float64
	// Pairs are those of the current micro-batch. Stepper.Batch sets them.
	Pairs []Pair
	// Sums covers the pairs that Add has seen. After Stepper.Run, those are the step's on all ranks.
	Sums Sums
}

// Pair locates a preference pair in a micro-batch.
type Pair struct {
	// Rows [Start, Branch) have the chosen answer's targets, and [Branch, End) the rejected one's.
	Start, Branch, End int
	// Reference holds the reference model's LogProbs.
	Reference [2]float32
}

// LogProbs returns the log-probabilities of the chosen and the rejected answer. They are rounded
// as the reference's are, so that unchanged weights give rewards of exactly zero.
func (p Pair) LogProbs(losses []float32) [2]float32 {
	return [2]float32{float32(-Total(losses[p.Start:p.Branch])), float32(-Total(losses[p.Branch:p.End]))}
}

// Sums are sums over pairs.
type Sums [numSums]float64

// The indices of Sums.
const (
	ChosenReward = iota
	RejectedReward
	Correct // pairs whose chosen answer has the higher reward
	ChosenLogProb
	RejectedLogProb
	numSums
)

func (d *DPO) rewards(p Pair, logProbs [2]float32) (chosen, rejected float64) {
	return d.Beta * (float64(logProbs[0]) - float64(p.Reference[0])), d.Beta * (float64(logProbs[1]) - float64(p.Reference[1]))
}

// Add adds Pairs to Sums, given each row's cross-entropy, and returns their summed loss.
func (d *DPO) Add(losses []float32) (loss float64) {
	for _, p := range d.Pairs {
		logProbs := p.LogProbs(losses)
		chosen, rejected := d.rewards(p, logProbs)
		margin := chosen - rejected
		loss += max(-margin, 0) + math.Log1p(math.Exp(-math.Abs(margin))) // −log σ(margin)
		loss -= d.SFTScale * float64(logProbs[0])
		d.Sums[ChosenReward] += chosen
		d.Sums[RejectedReward] += rejected
		d.Sums[ChosenLogProb] += float64(logProbs[0])
		d.Sums[RejectedLogProb] += float64(logProbs[1])
		if margin > 0 {
			d.Sums[Correct]++
		}
	}
	return loss
}

// weigh sets each row's weight to the derivative of its pair's loss by the row's cross-entropy.
func (d *DPO) weigh(losses, weights []float32) {
	for _, p := range d.Pairs {
		chosen, rejected := d.rewards(p, p.LogProbs(losses))
		w := d.Beta / (1 + math.Exp(chosen-rejected)) // β·σ(−margin)
		for i := p.Start; i < p.Branch; i++ {
			weights[i] = float32(w + d.SFTScale)
		}
		for i := p.Branch; i < p.End; i++ {
			weights[i] = float32(-w)
		}
	}
}

// UseDPO replaces the cross-entropy by d's loss. Run then counts pairs as its targets.
func (s *Stepper) UseDPO(d *DPO) {
	s.dpo = d
	s.Engine.SetRowWeights(d.weigh)
}
