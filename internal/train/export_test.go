package train

import (
	"errors"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

// The fixtures of consumers_test.go, which imports package inference and so cannot be in this one.

const ImageChats, PairCount = imageChats, testPairs

var (
	TextWork        = work
	PairWork        = pairWork
	TaskWork        = taskWork
	ImageWork       = imageWork
	TowerWork       = towerWork
	OpenOnReference = open
	OpenOn          = openOn
	OnRanks         = onRanks
	Sharded         = sharded
	TrainAndExport  = trainAndExport
	MaxChanges      = maxChanges
	CPUDevice       = cpuDevice
	NoError         = noError
)

// ExporterWithRecord adds the model's record. consumers_test.go sets it, because package trained imports this one.
var ExporterWithRecord func(*Run) Exporter

// MergeIntoEngine gives the engine the weights of the merged bf16 export. It is collective.
func (r *Run) MergeIntoEngine() error {
	x := NewExporter(r)
	x.Rounding.Setting = "stochastic"
	return errors.Join(x.mergeIntoEngine(), r.env.barrier(), r.Engine.Refresh())
}

// Export is Exporter.WriteModel into a new directory, which only rank 0 creates.
func (r *Run) Export(dir string) error {
	if r.Plan.Rank > 0 {
		return ExporterWithRecord(r).WriteModel(nil)
	}
	return atomicfile.WriteNewDir("the model", dir, ExporterWithRecord(r).WriteModel)
}
