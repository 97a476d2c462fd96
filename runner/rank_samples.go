package runner

import "github.com/gofsdp/gofsdp/internal/planner/predict"

// limitSamples limits the samples by the predicted time of training. The prediction is optimistic:
// it uses peakFLOPS, the measured peak of all ranks or 0, and the fast end of the links' range.
func (r *preparedRank) limitSamples(peakFLOPS float64) {
	if r.cfg.Train.Sample.HeldOut == 0 {
		return // other samples follow training
	}
	profile := r.hardwareProfile()
	if peak := peakFLOPS / float64(r.start.World); peak > 0 {
		profile.F32.Value, profile.BF16.Value = peak, peak
	}
	step, _ := predict.Range(r.run.Plan, profile, r.start.LocalRanks)
	r.run.LimitSamples(step * float64(r.run.Work.Train.StepsOver(r.run.Data.Train)))
}
