package train

import (
	"errors"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/packed"
	"github.com/gofsdp/gofsdp/internal/training/optstep"
	"github.com/gofsdp/gofsdp/record"
)

// DPO holds the settings of Direct Preference Optimization.
type DPO struct {
	Beta      float64 `yaml:"beta" default:"0.1" min:"0" help:"Scale of the rewards. A higher value keeps the model closer to its initial weights."`
	SFTWeight float64 `yaml:"sft_weight" default:"0" min:"0" help:"Weight of an added supervised loss, the mean cross-entropy of the chosen answers' tokens. It keeps them from becoming less likely."`
}

const (
	objectiveDPO   = "dpo"
	defaultBeta    = 0.1
	preferenceRows = "preference" // of data.rows
)

// dpoObjective is Direct Preference Optimization.
var dpoObjective = objective{
	name:  objectiveDPO,
	pairs: true,
	score: heldOutLoss,
	check: Settings.checkDPO,
	rows: func(_ Settings, d data.Settings) data.Settings {
		if d.Rows == "" || d.Rows == data.FormatAuto {
			d.Rows = preferenceRows
		}
		return d
	},
	plan:    func(_ Settings, o *fsdp.Options, _ int) { o.SharePrefixes, o.RowWeights = true, true },
	size:    datasetSize,
	advise:  adviseEpochs(2),
	columns: func(Settings) []string { return lossColumns(dpoMetrics[:]...) },
	start: func(r *Run) trainer {
		return newDatasetTrainer(r.Work.Train, r.Engine, r.Data.HeldOut, func(set *data.Dataset) packLoss {
			return &dpoLoss{DPO: r.Work.Train.DPO, set: set, reference: r.reference.of(set)}
		})
	},
}

func (s Settings) checkDPO(selected bool) (errs []error) {
	unused := "has no effect, because train.objective is " + s.objective().name + "; set that to dpo, or remove the key"
	if s.IsGRPO() {
		unused = "does not apply to train.objective: grpo, whose KL term is train.grpo.beta, and which has no supervised term; remove the key"
	}
	if selected && !(s.DPO.Beta > 0) {
		errs = append(errs, fmt.Errorf("train.dpo.beta: %g would leave nothing to learn; use a positive value, such as %g", s.DPO.Beta, defaultBeta))
	}
	if !selected && s.DPO.Beta != 0 && s.DPO.Beta != defaultBeta {
		errs = append(errs, errors.New("train.dpo.beta: "+unused))
	}
	if !selected && s.DPO.SFTWeight != 0 {
		errs = append(errs, errors.New("train.dpo.sft_weight: "+unused))
	}
	if selected && s.ExamplesPerStep > 0 {
		errs = append(errs, errors.New("train.examples_per_step: does not apply to train.objective: dpo; remove it, and set train.batch and train.lr"))
	}
	return errs
}

// Rewards are means over preference pairs. An answer's reward is beta times its log-probability
// less that under the reference model.
type Rewards struct {
	Pairs                          int // 0 unless the objective is DPO
	Chosen, Rejected               float64
	Accuracy                       float64 // share of the pairs whose chosen answer has the higher reward
	ChosenLogProb, RejectedLogProb float64
	ChosenTokens                   float64 // length of the chosen answer
}

// TRL's names of DPO's metrics.
const (
	chosenMetric          = "rewards/chosen"
	rejectedMetric        = "rewards/rejected"
	marginMetric          = "rewards/margins"
	accuracyMetric        = "rewards/accuracies"
	chosenLogProbMetric   = "logps/chosen"
	rejectedLogProbMetric = "logps/rejected"
)

var dpoMetrics = [...]string{chosenMetric, rejectedMetric, marginMetric, accuracyMetric, chosenLogProbMetric, rejectedLogProbMetric}

// AddTo adds the metrics to m, if there are any, under TRL's names with a prefix. It returns m.
func (r Rewards) AddTo(m record.Metrics, prefix string) record.Metrics {
	if r.Pairs > 0 {
		for i, v := range [len(dpoMetrics)]float64{r.Chosen, r.Rejected, r.Chosen - r.Rejected, r.Accuracy, r.ChosenLogProb, r.RejectedLogProb} {
			m[prefix+dpoMetrics[i]] = v
		}
	}
	return m
}

// dpoLoss is the loss of Direct Preference Optimization (Rafailov et al., arXiv 2305.18290),
// plus an optional supervised loss on the chosen answers. Its terms are pairs.
type dpoLoss struct {
	DPO
	set       *data.Dataset
	reference []float32 // the chosen and the rejected answer's log-probability, by data.Pair.Index; nil: zeros

	numPairs, chosenTargets int     // of the step or evaluation
	sftScale                float64 // multiplies a chosen answer's summed cross-entropy
	sums                    [numSums]float64
	metrics                 record.Metrics // reused by each step

	pairs []data.Pair // of the micro-batch, with positions in its rows
}

// The indices of dpoLoss.sums.
const (
	chosenReward = iota
	rejectedReward
	correctPairs // whose chosen answer has the higher reward
	chosenLogProb
	rejectedLogProb
	numSums
)

func (*dpoLoss) terms(_, pairs int) int { return pairs }

func (l *dpoLoss) begin(packs []data.PackRef, pairs int) {
	l.numPairs = pairs
	l.chosenTargets = 0
	l.sums = [numSums]float64{}
	for _, ref := range packs {
		l.pairs = l.set.AppendPairs(l.pairs[:0], ref.Epoch, ref.Pack)
		for _, p := range l.pairs {
			l.chosenTargets += p.ChosenTargets
		}
	}
	// The supervised term is a mean over tokens, although the loss is divided by the pairs.
	l.sftScale = l.SFTWeight * float64(pairs) / float64(l.chosenTargets)
}

func (l *dpoLoss) batch(packs []data.PackRef) {
	l.pairs = l.pairs[:0]
	for seq, ref := range packs {
		first := len(l.pairs)
		l.pairs = l.set.AppendPairs(l.pairs, ref.Epoch, ref.Pack)
		row := seq * l.set.Length()
		for i := first; i < len(l.pairs); i++ {
			p := &l.pairs[i]
			p.Start += row
			p.Branch += row
			p.End += row
		}
	}
}

func (l *dpoLoss) place(examples packed.Sequence, row int) {
	source := packed.SourceOf(l.set)
	for _, x := range examples {
		pair := source.Pair(x, row)
		l.pairs = append(l.pairs, pair)
		row = pair.End
	}
}

// pairLogProbs returns the log-probabilities of the chosen and the rejected answer. They are
// rounded as the reference's are, so that unchanged weights give rewards of exactly zero.
func pairLogProbs(p data.Pair, losses []float32) [2]float32 {
	return [2]float32{float32(-optstep.Total(losses[p.Start:p.Branch])), float32(-optstep.Total(losses[p.Branch:p.End]))}
}

func (l *dpoLoss) pairRewards(p data.Pair, logProbs [2]float32) (chosen, rejected float64) {
	var reference [2]float32
	if l.reference != nil {
		reference = [2]float32(l.reference[2*p.Index:])
	}
	return l.Beta * (float64(logProbs[0]) - float64(reference[0])), l.Beta * (float64(logProbs[1]) - float64(reference[1]))
}

func (l *dpoLoss) Add(losses []float32) (loss float64) {
	for _, p := range l.pairs {
		logProbs := pairLogProbs(p, losses)
		chosen, rejected := l.pairRewards(p, logProbs)
		margin := chosen - rejected
		loss += max(-margin, 0) + math.Log1p(math.Exp(-math.Abs(margin))) // −log σ(margin)
		loss -= l.sftScale * float64(logProbs[0])
		l.sums[chosenReward] += chosen
		l.sums[rejectedReward] += rejected
		l.sums[chosenLogProb] += float64(logProbs[0])
		l.sums[rejectedLogProb] += float64(logProbs[1])
		if margin > 0 {
			l.sums[correctPairs]++
		}
	}
	return loss
}

func (l *dpoLoss) Sums() []float64 { return l.sums[:] }

// weigh sets each row's weight to the derivative of its pair's loss by the row's cross-entropy.
func (l *dpoLoss) weigh(losses, weights []float32) {
	for _, p := range l.pairs {
		chosen, rejected := l.pairRewards(p, pairLogProbs(p, losses))
		w := l.Beta / (1 + math.Exp(chosen-rejected)) // β·σ(−margin)
		for i := p.Start; i < p.Branch; i++ {
			weights[i] = float32(w + l.sftScale)
		}
		for i := p.Branch; i < p.End; i++ {
			weights[i] = float32(-w)
		}
	}
}

// measure computes the metrics of a step or an evaluation, and returns them in both forms.
func (l *dpoLoss) measure() (*record.Metrics, Rewards) {
	if l.metrics == nil {
		l.metrics = record.Metrics{}
	}
	m := l.metrics
	s := l.sums
	n := float64(l.numPairs)
	m[chosenMetric] = s[chosenReward] / n
	m[rejectedMetric] = s[rejectedReward] / n
	m[accuracyMetric] = s[correctPairs] / n
	m[marginMetric] = m[chosenMetric] - m[rejectedMetric]
	m[chosenLogProbMetric], m[rejectedLogProbMetric] = s[chosenLogProb]/n, s[rejectedLogProb]/n
	return &l.metrics, Rewards{
		Pairs: l.numPairs, Chosen: m[chosenMetric], Rejected: m[rejectedMetric], Accuracy: m[accuracyMetric],
		ChosenLogProb: m[chosenLogProbMetric], RejectedLogProb: m[rejectedLogProbMetric], ChosenTokens: float64(l.chosenTargets) / n,
	}
}

func (l *dpoLoss) describe(r StepReport) StepReport {
	r.Metrics, r.Rewards = l.measure()
	return r
}

// evaluation counts only the chosen answers in Targets and BitsPerByte.
func (l *dpoLoss) evaluation(sum float64, pairs, packs int) Evaluation {
	ev := Evaluation{
		Loss:        sum / float64(pairs),
		Targets:     int64(l.chosenTargets),
		BitsPerByte: bitsPerByte(-l.sums[chosenLogProb], l.set, packs),
	}
	if finite(ev.Loss) { // reports travel as JSON, which has no NaN
		ev.Metrics, ev.Rewards = l.measure()
	}
	return ev
}
