package train

import (
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train/preference"
)

// DPO holds the settings of Direct Preference Optimization.
type DPO struct {
	Beta      float64 `yaml:"beta" default:"0.1" min:"0" help:"Scale of the rewards. A higher value keeps the model closer to its initial weights. simpo needs about 2; with orpo it is instead the weight of the odds ratio."`
	SFTWeight float64 `yaml:"sft_weight" default:"0" min:"0" help:"Weight of an added supervised loss, the mean cross-entropy of the chosen answers' tokens. It keeps them from becoming less likely."`

	LossType   string  `yaml:"loss_type" default:"sigmoid" enum:"sigmoid,ipo,simpo,orpo" help:"The loss of a pair; sigmoid is the original DPO. The others compare log-probabilities per token, and simpo and orpo need no reference pass."`
	SimPOGamma float64 `yaml:"simpo_gamma" default:"0.5" min:"0" help:"With loss_type: simpo, the margin by which the chosen answer's reward should exceed the rejected one's."`
}

const (
	objectiveDPO   = "dpo"
	defaultBeta    = 0.1
	defaultGamma   = 0.5
	preferenceRows = "preference" // of data.rows
)

// dpoObjective is Direct Preference Optimization.
var dpoObjective = objective{
	name:  objectiveDPO,
	pairs: true,
	score: heldOutLoss,
	check: Settings.checkDPO,
	driftKey: func(s Settings) string {
		if s.DPO.LossType == preference.ORPO { // its beta weighs the odds ratio
			return ""
		}
		return "train.dpo.beta"
	},
	rows: func(_ Settings, d data.Settings) data.Settings {
		if d.Rows == "" || d.Rows == data.FormatAuto {
			d.Rows = preferenceRows
		}
		return d
	},
	plan:    func(_ Settings, o *fsdp.Options, _ int) { o.SharePrefixes, o.RowWeights = true, true },
	size:    datasetSize,
	advise:  adviseDPO,
	columns: func(Settings) []string { return lossColumns(dpoMetrics[:]...) },
	start: func(r *Run) trainer {
		return newDatasetTrainer(r.Work.Train, r.Engine, r.Data.HeldOut, func(set *pack.Dataset) packLoss {
			return &dpoLoss{DPO: r.Work.Train.DPO, set: set, reference: r.reference.of(set)}
		})
	},
}

// adviseDPO warns of many epochs, and of SimPO with the beta that suits sums over tokens.
func adviseDPO(w Work, d *data.Data, p *fsdp.Plan, pretrained bool, log func(string, ...any)) {
	adviseEpochs(2)(w, d, p, pretrained, log)
	if s := w.Train.DPO; s.LossType == preference.SimPO && s.Beta == defaultBeta {
		log("warning: train.dpo.beta is %g, which is small for SimPO's rewards per token, so the answers may collapse; set it to about %g",
			s.Beta, preference.Of(s.LossType).UsualBeta)
	}
}

func (s Settings) checkDPO(selected bool) (errs []error) {
	unused := "has no effect, because train.objective is " + s.objective().name + "; set that to dpo, or remove the key"
	if s.UsesRewards() {
		unused = "does not apply to train.objective: grpo, whose KL term is train.grpo.beta, and which has no supervised term; remove the key"
	}
	if selected && !(s.DPO.Beta > 0) {
		errs = append(errs, fmt.Errorf("train.dpo.beta: %g would leave nothing to learn; use a positive value, such as %g", s.DPO.Beta, preference.Of(s.DPO.LossType).UsualBeta))
	}
	if !selected && s.DPO.Beta != 0 && s.DPO.Beta != defaultBeta {
		errs = append(errs, errors.New("train.dpo.beta: "+unused))
	}
	if !selected && s.DPO.SFTWeight != 0 {
		errs = append(errs, errors.New("train.dpo.sft_weight: "+unused))
	}
	if !selected && isSet(s.DPO.LossType, preference.Sigmoid) {
		errs = append(errs, fmt.Errorf("train.dpo.loss_type: has no effect, because train.objective is %s; set that to dpo, or remove the key", s.objective().name))
	}
	if s.DPO.LossType != preference.SimPO && isSet(s.DPO.SimPOGamma, defaultGamma) {
		errs = append(errs, errors.New("train.dpo.simpo_gamma: has no effect unless train.dpo.loss_type is simpo; set that, or remove the key"))
	}
	if selected && s.ExamplesPerStep > 0 {
		errs = append(errs, errors.New("train.examples_per_step: does not apply to train.objective: dpo; remove it, and set train.batch and train.max_examples_per_step to the pairs of a step"))
	}
	return errs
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

// dpoLoss is the preference.Loss that LossType names,
// plus an optional supervised loss on the chosen answers. Its terms are pairs.
type dpoLoss struct {
	DPO
	set       *pack.Dataset
	reference []float32 // the chosen and the rejected answer's log-probability, by pack.Pair.Index; nil: zeros

	numPairs, chosenTargets int     // of the step or evaluation
	sftScale                float64 // multiplies a chosen answer's summed cross-entropy
	sums                    [numSums]float64
	metrics                 record.Metrics // reused by each step

	pairs []pack.Pair // of the micro-batch, with positions in its rows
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

func (l *dpoLoss) begin(packs []pack.PackRef, pairs int) {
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

func (l *dpoLoss) batch(packs []pack.PackRef) {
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
	for _, x := range examples {
		pair := l.set.PairAt(x, row)
		l.pairs = append(l.pairs, pair)
		row = pair.End
	}
}

// pairLogProbs returns the log-probabilities of the chosen and the rejected answer. They are
// rounded as the reference's are, so that unchanged weights give rewards of exactly zero.
func pairLogProbs(p pack.Pair, losses []float32) [2]float32 {
	return [2]float32{float32(-fsdp.TotalLoss(losses[p.Start:p.Branch])), float32(-fsdp.TotalLoss(losses[p.Branch:p.End]))}
}

// pairTerms is a pair's part of the loss, without the supervised term. Arrays have the chosen answer first.
type pairTerms struct {
	loss     float64
	logProbs [2]float32
	rewards  [2]float64
	weights  [2]float64 // the derivative of loss by the cross-entropy of each of the answer's rows
}

func (l *dpoLoss) termsOf(p pack.Pair, losses []float32) pairTerms {
	kind := preference.Of(l.LossType)
	t := pairTerms{logProbs: pairLogProbs(p, losses)}
	lengths := [2]float64{1, 1}
	if kind.PerToken {
		lengths = [2]float64{float64(p.ChosenTargets), float64(p.RejectedTargets)}
	}
	var scores [2]float64
	for i, logProb := range t.logProbs {
		sum := float64(logProb)
		if l.reference != nil {
			sum -= float64(l.reference[2*p.Index+i])
		}
		scores[i] = sum / lengths[i]
		t.rewards[i] = l.Beta * scores[i]
		if kind.Reference { // TRL reports sums for IPO too
			t.rewards[i] = l.Beta * sum
		}
	}
	loss, dChosen, dRejected := kind.Pair(preference.Params{Beta: l.Beta, Gamma: l.SimPOGamma}, scores[0], scores[1])
	t.loss = loss
	t.weights = [2]float64{-dChosen / lengths[0], -dRejected / lengths[1]}
	return t
}

func (l *dpoLoss) Add(losses []float32) (loss float64) {
	for _, p := range l.pairs {
		t := l.termsOf(p, losses)
		loss += t.loss
		loss -= l.sftScale * float64(t.logProbs[0])
		l.sums[chosenReward] += t.rewards[0]
		l.sums[rejectedReward] += t.rewards[1]
		l.sums[chosenLogProb] += float64(t.logProbs[0])
		l.sums[rejectedLogProb] += float64(t.logProbs[1])
		if t.rewards[0] > t.rewards[1] {
			l.sums[correctPairs]++
		}
	}
	return loss
}

func (l *dpoLoss) Sums() []float64 { return l.sums[:] }

// weigh sets each row's weight to the derivative of its pair's loss by the row's cross-entropy.
func (l *dpoLoss) weigh(losses, weights []float32) {
	for _, p := range l.pairs {
		w := l.termsOf(p, losses).weights
		for i := p.Start; i < p.Branch; i++ {
			weights[i] = float32(w[0] + l.sftScale)
		}
		for i := p.Branch; i < p.End; i++ {
			weights[i] = float32(w[1])
		}
	}
}

// measure computes the metrics of a step or an evaluation, and returns them in both forms.
func (l *dpoLoss) measure() (record.Metrics, record.PairRewards) {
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
	return m, record.PairRewards{
		Pairs: l.numPairs, Chosen: m[chosenMetric], Rejected: m[rejectedMetric], Accuracy: m[accuracyMetric],
		ChosenLogProb: m[chosenLogProbMetric], RejectedLogProb: m[rejectedLogProbMetric], ChosenTokens: float64(l.chosenTargets) / n,
	}
}

func (l *dpoLoss) describe(r record.StepReport) record.StepReport {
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
