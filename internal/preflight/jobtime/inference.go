package jobtime

import (
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/train"
)

// EstimateInference predicts a job without training steps, whose passes take that many seconds.
// work describes them.
func (j Job) EstimateInference(seconds float64, work string) Estimate {
	e := &estimator{Job: j}
	e.out = Estimate{Complete: true, measured: true, Storage: j.Results, HeadDisk: j.PeakBytes, Hardware: j.Hardware.Name}
	e.out.work = predict.FormatSeconds(seconds) + " for " + work
	if j.Chosen.Plan.GPU {
		e.out.GPUs = j.Config.Scaling.Workers
	}
	e.start()
	e.download()
	e.load()
	if j.Config.Train.Inference == train.InferGenerate {
		e.add(progress.Samples, seconds, "the replies, whose lengths are taken to be uniform up to the limit")
	} else {
		e.add(progress.Evaluation, seconds, "of all rows")
	}
	return e.out
}
