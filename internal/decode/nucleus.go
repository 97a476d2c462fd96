package decode

import (
	"cmp"
	"math"
	"slices"
)

// A token's position is the distance of its tempered logit below the greatest, in steps. Its weight
// is then the product of two table entries and a linear term, with a relative error of 1e-10.
const (
	binsPerNat  = 64
	stepsPerBin = 1024
	stepsPerNat = binsPerNat * stepsPerBin
	// The histogram covers 40 nats. Less likely tokens are lost in the rounding of a float64 sum.
	numBins = 40 * binsPerNat
	// Most of a vocabulary is beyond these bins, and most nuclei end well before.
	nearBins = 13 * binsPerNat
)

// The weights at the start of each bin, and of each step relative to its bin.
var (
	binWeights  = [numBins]float64(decay(numBins, binsPerNat))
	stepWeights = [stepsPerBin]float64(decay(stepsPerBin, stepsPerNat))
)

// decay returns exp(−i/rate) for i in [0,n).
func decay(n int, rate float64) []float64 {
	weights := make([]float64, n)
	for i := range weights {
		weights[i] = math.Exp(-float64(i) / rate)
	}
	return weights
}

// locate returns the bin of a position, and its weight relative to the start of that bin.
func locate(position float64) (bin uint, weight float64) {
	step := int(position)
	return uint(step) / stepsPerBin, stepWeights[uint(step)%stepsPerBin] * ((float64(step)-position)/stepsPerNat + 1)
}

// nucleus samples from the likeliest tokens, in the order of a sort by descending logit and then by id.
// It needs no exponential per token, and sorts only two bins of a histogram of the logits: the one in
// which the nucleus ends, and the one of the drawn token.
type nucleus struct {
	logits []float32
	best   float32
	scale  float64 // steps per unit of logit

	mass     [numBins]float64 // relative to binWeights
	last     [numBins]int32   // 1 + the id of the bin's last token, or 0
	counts   [numBins]int32   // of the tokens that were not weighed
	previous []int32          // by token: last, before the token was added to its bin
	sorted   []int32          // scratch
}

// draw maps u in [0,1) to a token of the nucleus. best is the greatest logit.
func (n *nucleus) draw(logits []float32, best float32, temperature, topP, u float64) int32 {
	n.logits = logits
	n.best = best
	n.scale = min(stepsPerNat/temperature, math.MaxFloat64)
	n.previous = slices.Grow(n.previous[:0], len(logits))[:len(logits)]
	mass, certain := n.nucleusMass(topP, nearBins)
	if !certain {
		mass, _ = n.nucleusMass(topP, numBins)
	}
	id, _ := n.search(math.Nextafter(u*mass, mass))
	return id
}

// nucleusMass weighs the tokens of that many bins, and bounds the weight of the others by their counts.
// certain reports that the nucleus is the same at both bounds.
func (n *nucleus) nucleusMass(topP float64, weighedBins int) (mass float64, certain bool) {
	n.fillHistogram(weighedBins)
	var weighed, counted float64
	for bin := range numBins {
		weighed += n.mass[bin] * binWeights[bin]
		counted += float64(n.counts[bin]) * binWeights[bin]
	}
	_, mass = n.search(topP * (weighed + counted*binWeights[1]))
	return mass, mass >= topP*(weighed+counted)
}

func (n *nucleus) fillHistogram(weighedBins int) {
	clear(n.mass[:])
	clear(n.last[:])
	clear(n.counts[:])
	best := n.best
	scale := n.scale
	end := float64(weighedBins * stepsPerBin)
	previous := n.previous[:len(n.logits)]
	for id, logit := range n.logits {
		if position := float64(best-logit) * scale; position < end {
			bin, weight := locate(position)
			n.mass[bin] += weight
			previous[id], n.last[bin] = n.last[bin], int32(id)+1
		} else if position < numBins*stepsPerBin {
			n.counts[uint(int(position))/stepsPerBin]++
		}
	}
}

// search returns the first token with which the cumulative weight reaches target, and that weight.
// If rounding leaves the target out of reach, it returns the last token of the nearest bin.
func (n *nucleus) search(target float64) (id int32, cumulative float64) {
	bin, end := 0, 0.0 // the first bin has the best token
	for i := 0; i < numBins && end < target; i++ {
		if n.last[i] != 0 {
			bin, cumulative = i, end
			end += n.mass[i] * binWeights[i]
		}
	}
	n.sorted = n.sorted[:0]
	for next := n.last[bin]; next != 0; next = n.previous[next-1] {
		n.sorted = append(n.sorted, next-1)
	}
	slices.SortFunc(n.sorted, func(a, b int32) int {
		return cmp.Or(cmp.Compare(n.best-n.logits[a], n.best-n.logits[b]), cmp.Compare(a, b))
	})
	for _, id = range n.sorted {
		_, weight := locate(float64(n.best-n.logits[id]) * n.scale)
		if cumulative += weight * binWeights[bin]; cumulative >= target {
			break
		}
	}
	return id, cumulative
}
