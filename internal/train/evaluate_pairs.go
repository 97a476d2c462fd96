package train

import (
	"encoding/json"
	"math"

	"github.com/gofsdp/gofsdp/internal/base/stats"
)

// lossList has an evaluation's loss for each observation. NaN, which is null in JSON, stands for a prompt without a reward.
type lossList []float64

func (l lossList) scored() (n int) {
	for _, loss := range l {
		if !math.IsNaN(loss) {
			n++
		}
	}
	return n
}

func (l lossList) MarshalJSON() ([]byte, error) {
	values := make([]*float64, len(l))
	for i := range l {
		if finite(l[i]) {
			values[i] = &l[i]
		}
	}
	return json.Marshal(values)
}

func (l *lossList) UnmarshalJSON(text []byte) error {
	var values []*float64
	if err := json.Unmarshal(text, &values); err != nil {
		return err
	}
	*l = make(lossList, len(values))
	for i, value := range values {
		(*l)[i] = math.NaN()
		if value != nil {
			(*l)[i] = *value
		}
	}
	return nil
}

// lossPairs holds the observations that two evaluations both scored.
type lossPairs struct{ earlier, later, terms []float64 }

// pairLosses accepts nil for an evaluation that has not happened.
func pairLosses(earlier, later lossList, terms []float64) (p lossPairs) {
	for i := range min(len(earlier), len(later), len(terms)) {
		if !math.IsNaN(earlier[i]) && !math.IsNaN(later[i]) {
			p.earlier = append(p.earlier, earlier[i])
			p.later = append(p.later, later[i])
			p.terms = append(p.terms, terms[i])
		}
	}
	return p
}

// rise is the change in the summed loss, and 0 if the sums tie.
func (p lossPairs) rise() float64 {
	earlier, later := total(p.earlier), total(p.later)
	if stats.Tied(earlier, later) {
		return 0
	}
	return later - earlier
}

// standardError is that of rise.
func (p lossPairs) standardError() float64 {
	perTerm := p.rise() / total(p.terms)
	squares := 0.0
	for i, terms := range p.terms {
		residual := p.later[i] - p.earlier[i] - perTerm*terms
		squares += residual * residual
	}
	n := float64(len(p.terms))
	return math.Sqrt(squares * n / max(n-1, 1))
}
