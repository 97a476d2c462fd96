package train

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/optstep"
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

func (s Settings) isDPO() bool { return s.Objective == objectiveDPO }

func (s Settings) checkDPO() (errs []error) {
	const unused = "has no effect, because train.objective is sft; set that to dpo, or remove the key"
	if s.isDPO() && !(s.DPO.Beta > 0) {
		errs = append(errs, fmt.Errorf("train.dpo.beta: %g would leave nothing to learn; use a positive value, such as %g", s.DPO.Beta, defaultBeta))
	}
	if !s.isDPO() && s.DPO.Beta != 0 && s.DPO.Beta != defaultBeta {
		errs = append(errs, errors.New("train.dpo.beta: "+unused))
	}
	if !s.isDPO() && s.DPO.SFTWeight != 0 {
		errs = append(errs, errors.New("train.dpo.sft_weight: "+unused))
	}
	return errs
}

// DataSettings returns d with the row layout that the objective needs. Each error begins with its key.
func (s Settings) DataSettings(d data.Settings) (data.Settings, error) {
	switch {
	case s.isDPO() == (d.Rows == preferenceRows):
	case !s.isDPO():
		return d, errors.New("data.rows: preference pairs need train.objective: dpo")
	case d.Rows != "" && d.Rows != data.FormatAuto:
		return d, fmt.Errorf("data.rows: %s rows are not preference pairs; remove the key, or set train.objective to sft", d.Rows)
	default:
		d.Rows = preferenceRows
	}
	return d, nil
}

// Rewards are means over preference pairs. An answer's reward is beta times its log-probability
// less that under the reference model.
type Rewards struct {
	Pairs                          int // 0 unless the objective is DPO
	Chosen, Rejected               float64
	Accuracy                       float64 // share of the pairs whose chosen answer has the higher reward
	ChosenLogProb, RejectedLogProb float64
}

func meanRewards(s optstep.Sums, pairs int) Rewards {
	n := float64(pairs)
	return Rewards{pairs, s[optstep.ChosenReward] / n, s[optstep.RejectedReward] / n, s[optstep.Correct] / n, s[optstep.ChosenLogProb] / n, s[optstep.RejectedLogProb] / n}
}

func (r Rewards) margin() float64 { return r.Chosen - r.Rejected }

// rewardColumns are TRL's names of the metrics.
var rewardColumns = [...]string{"rewards/chosen", "rewards/rejected", "rewards/margins", "rewards/accuracies", "logps/chosen", "logps/rejected"}

// AddTo adds the metrics to m, if there are any, under TRL's names with a prefix. It returns m.
func (r Rewards) AddTo(m record.Metrics, prefix string) record.Metrics {
	if r.Pairs > 0 {
		for i, v := range [len(rewardColumns)]float64{r.Chosen, r.Rejected, r.margin(), r.Accuracy, r.ChosenLogProb, r.RejectedLogProb} {
			m[prefix+rewardColumns[i]] = v
		}
	}
	return m
}

// progress is the rewards' part of a progress line.
func (r Rewards) progress() string {
	if r.Pairs == 0 {
		return ""
	}
	return fmt.Sprintf("  rewards/margins %.3f  rewards/accuracies %.3f", r.margin(), r.Accuracy)
}

// pairLoss computes the DPO loss of one dataset's micro-batches.
type pairLoss struct {
	optstep.DPO
	set       *data.Dataset
	sftWeight float64
	reference []float32 // the chosen and the rejected answer's log-probability, by data.Pair.Index; nil: zeros
	indices   []int     // of Pairs
	scratch   []data.Pair
}

func newPairLoss(s DPO, set *data.Dataset, reference []float32) *pairLoss {
	return &pairLoss{DPO: optstep.DPO{Beta: s.Beta}, set: set, sftWeight: s.SFTWeight, reference: reference}
}

// beginBatch starts a micro-batch without pairs. Like addPack, it does nothing if l is nil.
func (l *pairLoss) beginBatch() {
	if l != nil {
		l.Pairs, l.indices = l.Pairs[:0], l.indices[:0]
	}
}

// addPack adds the pairs of the pack that is the micro-batch's sequence seq.
func (l *pairLoss) addPack(epoch, pack, seq int) {
	if l == nil {
		return
	}
	l.scratch = l.set.AppendPairs(l.scratch[:0], epoch, pack)
	at := seq * l.set.Length()
	for _, p := range l.scratch {
		pair := optstep.Pair{Start: at + p.Start, Branch: at + p.Branch, End: at + p.End}
		if l.reference != nil {
			pair.Reference = [2]float32(l.reference[2*p.Index:])
		}
		l.Pairs, l.indices = append(l.Pairs, pair), append(l.indices, p.Index)
	}
}

func (l *pairLoss) chosenTargets(epoch, pack int) (n int) {
	l.scratch = l.set.AppendPairs(l.scratch[:0], epoch, pack)
	for _, p := range l.scratch {
		n += p.ChosenTargets
	}
	return n
}

// normalize makes the supervised term a mean over tokens, although the loss is divided by the pairs.
func (l *pairLoss) normalize(pairs, chosenTargets int) {
	l.SFTScale = l.sftWeight * float64(pairs) / float64(chosenTargets)
}

// evaluate is Evaluate for preference pairs. Targets and BitsPerByte are those of the chosen answers.
func (l *pairLoss) evaluate(ctx context.Context, e *fsdp.Engine, packs int) (Evaluation, error) {
	var pairs, targets int
	for pack := range packs {
		pairs, targets = pairs+l.set.Examples(0, pack), targets+l.chosenTargets(0, pack)
	}
	l.normalize(pairs, targets)
	var sum float64
	err := forward(ctx, e, l.set, packs, l, func(int) { sum += l.Add(e.Losses()) })
	if err == nil {
		sum, err = e.Total(sum)
	}
	if err == nil {
		err = e.Sum(l.Sums[:])
	}
	if err != nil {
		return Evaluation{}, err
	}
	ev := Evaluation{Loss: sum / float64(pairs), Targets: int64(targets), BitsPerByte: bitsPerByte(-l.Sums[optstep.ChosenLogProb], l.set, packs)}
	if finite(ev.Loss) { // reports travel as JSON, which has no NaN
		ev.Rewards = meanRewards(l.Sums, pairs)
	}
	return ev, nil
}

// Reference returns the log-probabilities of the answers under the initial weights, which a
// checkpoint must keep: the chosen and the rejected answer's, for the training and then the
// held-out pairs. It is nil unless ComputeReference has run for DPO.
func (r *Run) Reference() []float32 { return r.reference }

// referenceInterval is the time between two progress lines of the reference pass.
const referenceInterval = 10 * time.Second

// ComputeReference runs the initial weights over all preference pairs, if the objective is DPO.
// In a resumed run, Start has loaded the result instead. It is collective; Train calls it
// unless the caller has. log receives the progress and may be nil.
func (r *Run) ComputeReference(ctx context.Context, log func(string, ...any)) error {
	if !r.Work.Train.isDPO() || r.reference != nil {
		return nil
	}
	train, heldOut := r.Data.Train, r.Data.HeldOut
	pairs := train.Documents() + heldOut.Documents()
	reference := make([]float32, 2*pairs)
	log = orDiscard(log)
	log("reference: computing the log-probabilities of %s with the initial weights", Number(pairs, "pair"))
	if used := r.Work.Train.StepsOver(train) * r.Work.Train.Batch; used < train.Packs()/2 {
		log("reference: train.steps uses only %d of the %d training sequences; data.max_bytes limits the pairs, and so shortens this pass", used, train.Packs())
	}
	began, logged := time.Now(), time.Now()
	sums, done, all := make([]float64, len(reference)), 0, train.Packs()+heldOut.Packs()
	for i, set := range []*data.Dataset{train, heldOut} {
		l, part := newPairLoss(DPO{}, set, nil), sums[2*i*train.Documents():]
		err := forward(ctx, r.Engine, set, set.Packs(), l, func(packs int) {
			for k, p := range l.Pairs {
				for side, logProb := range p.LogProbs(r.Engine.Losses()) {
					part[2*l.indices[k]+side] = float64(logProb)
				}
			}
			if done += packs; time.Since(logged) >= referenceInterval && done < all {
				logged = time.Now()
				log("reference: %d%%  left %s", 100*done/all, short(time.Since(began).Seconds()*float64(all-done)/float64(done)))
			}
		})
		if err != nil {
			return err
		}
	}
	if err := r.Engine.Sum(sums); err != nil { // exact, since one rank has each pair
		return err
	}
	for i, sum := range sums {
		reference[i] = float32(sum)
	}
	r.reference = reference
	log("reference: took %s", short(time.Since(began).Seconds()))
	return nil
}

// restoreReference loads the reference of a resumed DPO run, whose weights are no longer the initial ones.
func (r *Run) restoreReference() error {
	if !r.Work.Train.isDPO() {
		return nil
	}
	if r.Resume.ReadReference == nil {
		return errors.New("train.objective: dpo cannot resume without its reference log-probabilities; set Resume.ReadReference")
	}
	r.reference = make([]float32, 2*(r.Data.Train.Documents()+r.Data.HeldOut.Documents()))
	return r.Resume.ReadReference(r.reference)
}

// Evaluate is the function Evaluate for the held-out data and the run's objective.
func (r *Run) Evaluate(ctx context.Context, packs int) (Evaluation, error) {
	set := r.Data.HeldOut
	if !set.HasPairs() {
		return Evaluate(ctx, r.Engine, set, packs)
	}
	if err := r.ComputeReference(ctx, nil); err != nil {
		return Evaluation{}, err
	}
	return newPairLoss(r.Work.Train.DPO, set, r.reference[2*r.Data.Train.Documents():]).evaluate(ctx, r.Engine, firstPacks(set, packs))
}
