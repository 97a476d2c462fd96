package train

import (
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/packed"
	"github.com/gofsdp/gofsdp/internal/training/optstep"
)

// sftObjective is supervised training.
var sftObjective = objective{
	name:    "sft",
	score:   heldOutLoss,
	size:    datasetSize,
	advise:  adviseEpochs(3),
	columns: func(Settings) []string { return lossColumns() },
	start: func(r *Run) trainer {
		return newDatasetTrainer(r.Work.Train, r.Engine, r.Data.HeldOut, newSupervised)
	},
}

// supervised is the mean next-token cross-entropy of the targets.
type supervised struct {
	optstep.CrossEntropy
	set *data.Dataset
}

func newSupervised(set *data.Dataset) packLoss { return supervised{set: set} }

func (supervised) terms(targets, _ int) int         { return targets }
func (supervised) begin([]data.PackRef, int)        {}
func (supervised) batch([]data.PackRef)             {}
func (supervised) place(packed.Sequence, int)       {}
func (supervised) describe(r StepReport) StepReport { return r }

func (s supervised) evaluation(sum float64, targets, packs int) Evaluation {
	return Evaluation{Loss: sum / float64(targets), Targets: int64(targets), BitsPerByte: bitsPerByte(sum, s.set, packs)}
}
