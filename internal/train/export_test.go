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

// MergeIntoEngine gives the engine the weights of the merged bf16 export. It is collective.
func (r *Run) MergeIntoEngine() error {
	return errors.Join(r.mergeIntoEngine(exportRounder{r.Layout(), true}), r.barrier(), r.Engine.Refresh())
}

// Export is ExportTo into a new directory, which only rank 0 creates.
func (r *Run) Export(dir string) error {
	if r.Plan.Rank > 0 {
		return r.ExportTo(nil)
	}
	return atomicfile.WriteNewDir("the model", dir, r.ExportTo)
}
