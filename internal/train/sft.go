package train

import (
	"errors"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/internal/record"
)

// sftObjective is supervised training.
var sftObjective = objective{
	name:       "sft",
	supervised: true,
	score:      heldOutLoss,
	check:      Settings.checkSFT,
	rows: func(s Settings, d data.Settings) data.Settings {
		d.SharePrefixes = d.SharePrefixes && !s.MeansExamples() // a shared target would need two weights
		return d
	},
	plan:    func(s Settings, o *fsdp.Options, _ int) { o.KnownRowWeights = s.MeansExamples() },
	size:    datasetSize,
	advise:  adviseEpochs(3),
	columns: func(Settings) []string { return lossColumns() },
	start: func(r *Run) trainer {
		return newDatasetTrainer(r.Work.Train, r.Engine, r.Data.HeldOut, newSupervised)
	},
}

// MeansExamples reports whether the loss weighs all examples alike. Such a run shares no prefixes.
func (s Settings) MeansExamples() bool { return s.LossMean == "examples" }

func (s Settings) checkSFT(selected bool) []error {
	if !selected && s.MeansExamples() {
		return []error{errors.New("train.loss_mean: applies only to train.objective: sft; remove the key")}
	}
	return nil
}

// supervised is the mean next-token cross-entropy of the targets.
type supervised struct {
	fsdp.CrossEntropy
	set *pack.Dataset
}

func newSupervised(set *pack.Dataset) packLoss { return supervised{set: set} }

func (supervised) terms(targets, _ int) int                       { return targets }
func (supervised) begin([]pack.PackRef, int)                      {}
func (supervised) batch([]pack.PackRef)                           {}
func (supervised) place(packed.Sequence, int)                     {}
func (supervised) describe(r record.StepReport) record.StepReport { return r }

func (s supervised) evaluation(sum float64, targets, packs int) Evaluation {
	return Evaluation{Loss: sum / float64(targets), Targets: int64(targets), BitsPerByte: bitsPerByte(sum, s.set, packs)}
}

// exampleMeans is the training loss that averages each example's targets, and then the examples.
type exampleMeans struct {
	supervised
	targets []int32   // of the micro-batch
	spans   [][2]int  // the rows of its examples
	weights []float32 // of its rows
	scale   float32   // corrects the step's terms for chats that are split, whose pieces count as examples
}

func newExampleMeansSource(j *Job) (batchSource, error) {
	if !j.Train.HasExamples() {
		return nil, errors.New("train.loss_mean: plain text has no examples; remove the key, or set data.whole_rows")
	}
	loss := &exampleMeans{set: j.Train}
	source, err := newDatasetSource(j, loss)
	if err == nil {
		loss.targets, loss.weights = source.buffer.Targets, make([]float32, len(source.buffer.Targets))
	}
	return source, err
}

func (*exampleMeans) terms(_, examples int) int { return examples }

func (l *exampleMeans) begin(packs []pack.PackRef, terms int) {
	pieces := 0
	for _, ref := range packs {
		pieces += len(l.set.PackExamples(ref.Epoch, ref.Pack))
	}
	l.scale = float32(max(terms, 1)) / float32(max(pieces, 1))
}

func (l *exampleMeans) batch(packs []pack.PackRef) {
	l.spans = l.spans[:0]
	for seq, ref := range packs {
		l.place(l.set.PackExamples(ref.Epoch, ref.Pack), seq*l.set.Length())
	}
}

func (l *exampleMeans) place(examples packed.Sequence, row int) {
	for _, x := range examples {
		l.spans = append(l.spans, [2]int{row, row + x.Rows - x.Shared})
		row += x.Rows - x.Shared
	}
}

func (l *exampleMeans) weigh(_, weights []float32) {
	clear(l.weights)
	for _, span := range l.spans {
		targets := 0
		for _, target := range l.targets[span[0]:span[1]] {
			if target != pack.Masked {
				targets++
			}
		}
		for row := span[0]; row < span[1]; row++ {
			l.weights[row] = l.scale / float32(max(targets, 1))
		}
	}
	copy(weights, l.weights)
}

// Add implements fsdp.StepLoss.
func (l *exampleMeans) Add(losses []float32) (sum float64) {
	for row, loss := range losses {
		sum += float64(loss) * float64(l.weights[row])
	}
	return sum
}
