package train

import (
	"context"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/train/drift"
	"github.com/gofsdp/gofsdp/internal/train/preference"
)

// objective describes one value of train.objective. Other code reads its fields; a test in internal/rules bans comparing its name.
type objective struct {
	name string

	supervised      bool // see Settings.Supervised
	pairs           bool // see Settings.UsesPairs
	generates       bool // see Settings.Generates
	usesRewards     bool // see Settings.UsesRewards
	evaluatesExport bool // its updates are so small that rounding can undo them; see Settings.EvaluatesExport
	score           heldOutScore

	// driftKey returns the key whose value keeps the model close to its start, or "". It may be nil.
	driftKey func(s Settings) string
	// check validates the objective's own keys, which must be unset unless it is selected. It may be nil.
	check func(s Settings, selected bool) []error
	// rows returns d with the objective's row layout. If it is nil, d decides.
	rows func(s Settings, d data.Settings) data.Settings
	// plan sets what the objective needs of the engine on one of that many ranks. It may be nil.
	plan func(s Settings, o *fsdp.Options, ranks int)
	// size counts the steps of a run over d.
	size func(s Settings, d *data.Data) runSize
	// advise warns of settings with which a run may learn little. pretrained says that it loads weights.
	advise func(w Work, d *data.Data, p *fsdp.Plan, pretrained bool, log func(string, ...any))
	// columns returns the header of progress.csv.
	columns func(s Settings) []string
	// start returns the trainer of a run that has its engine.
	start func(r *Run) trainer
}

// objectives has a row for each value of train.objective, and the default comes first.
var objectives []*objective

// The rows' functions look up the table, so an initializer would be a cycle.
func init() { objectives = []*objective{&sftObjective, &dpoObjective, &grpoObjective} }

func (s Settings) objective() *objective {
	for _, o := range objectives {
		if o.name == s.Objective {
			return o
		}
	}
	return objectives[0]
}

// Supervised reports whether the objective imitates the text of its rows. The others compare the
// log-probabilities of replies, so they take no dropout, no replay, and a far lower rate.
func (s Settings) Supervised() bool { return s.objective().supervised }

// UsesPairs reports whether the objective's rows are preference pairs, whose loss s.DPO describes.
func (s Settings) UsesPairs() bool { return s.objective().pairs }

// HasReferencePass reports whether the run first computes the log-probabilities of all pairs under the initial weights.
func (s Settings) HasReferencePass() bool {
	return s.UsesPairs() && preference.Of(s.DPO.LossType).Reference
}

// DriftTraining returns the part of drift.Training that follows from the objective.
func (s Settings) DriftTraining() drift.Training {
	t := drift.Training{Known: true, Supervised: s.Supervised()}
	if key := s.objective().driftKey; key != nil {
		t.Key = key(s)
	}
	return t
}

// Generates reports whether the objective trains on completions that it samples in each step, as
// s.GRPO describes. Its rows are then prompts, and Batch does not apply.
func (s Settings) Generates() bool { return s.objective().generates }

// UsesRewards reports whether the objective calls reward functions. Its held-out score is then
// their mean, and its training loss says nothing about the model.
func (s Settings) UsesRewards() bool { return s.objective().usesRewards }

// EvaluatesExport reports whether Run.EvaluateExport evaluates the held-out data again, if there is any.
// That needs an export that is rounded, and that the engine can hold, unlike one merged with a quantized base.
func (s Settings) EvaluatesExport() bool {
	return s.objective().evaluatesExport && s.roundsExport() && !s.LoRA.mergesQuantized()
}

// heldOutScore is the measure by which steps are compared.
type heldOutScore struct {
	name           string
	unit           string // what a periodic evaluation has train.eval_packs of
	higherIsBetter bool   // Evaluation.Loss is the negated score
}

var heldOutLoss = heldOutScore{name: "loss", unit: "held-out sequence"}

// runSize is the size of a run and of its steps.
type runSize struct {
	steps         int
	epochsPerStep float64
	shape         string // of a step, such as "8 × 512 tokens"
	heldOut       int    // sequences or prompts
}

// trainer is an objective at work on the data and the engine of one run.
type trainer interface {
	// source returns the batches of a job's steps.
	source(j *Job) (batchSource, error)
	// observations returns the number of loss terms in each part of a periodic evaluation. Steps
	// are compared part by part, which gives a standard error.
	observations() []float64
	// evaluate measures the first n held-out sequences or prompts, or all if n is 0, with the weights
	// after that many steps. It is collective. losses, unless it is nil, receives the summed loss of each
	// of this rank's observations.
	evaluate(ctx context.Context, step, n int, losses []float64) (Evaluation, error)
}
