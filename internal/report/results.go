package report

import (
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// Result is one measured outcome of a run.
type Result struct {
	Name  string    `json:"name"`
	Value float64   `json:"value"`
	Unit  string    `json:"unit"`
	Range []float64 `json:"range,omitempty"` // low and high; absent for a single measurement
	Basis string    `json:"basis"`           // what Value and Range are
}

func (r Result) format(v float64) string {
	switch {
	case r.Unit == "fraction":
		return percent(v)
	case score.IsGraded(r.Name):
		return score.Format(r.Name, v)
	case r.Unit == "bytes":
		return text.Bytes(int64(v))
	case math.Abs(v) >= 100 && math.Abs(v) < 1e9:
		return fmt.Sprintf("%.0f", v)
	case v != 0 && math.Abs(v) < 0.01: // four digits would not fit a card
		return fmt.Sprintf("%#.2g", v)
	}
	return fmt.Sprintf("%#.4g", v)
}

func percent(fraction float64) string { return fmt.Sprintf("%.1f%%", 100*fraction) }

// Text formats the value.
func (r Result) Text() string { return r.format(r.Value) }

// Spread formats the range, if there is one.
func (r Result) Spread() string {
	if r.Range == nil {
		return ""
	}
	return fmt.Sprintf("(%s to %s)", r.format(r.Range[0]), r.format(r.Range[1]))
}

// warmupSteps are left out of speeds: they include page faults and CUDA graph capture.
const warmupSteps = 2

// steadyThroughput covers one attempt, because others may have had other hardware.
func (r *run) steadyThroughput() series {
	return r.throughput.after(r.trainingAttempt().ResumedStep + warmupSteps)
}

// mfuScale converts tokens per second to MFU. It is 0 if MFU is unknown or meaningless.
func (r *run) mfuScale() float64 {
	rate := orZero(r.Figures.TokensPerSecond)
	if rate <= 0 || r.simulated() || r.peakExceeded() || r.isGRPO() { // GRPO's FLOPs leave out generation
		return 0
	}
	return orZero(r.Figures.ShareOfPeak) / rate
}

// peakExceeded reports whether training outran the measured peak, which was therefore too low.
// A run then records no MFU, but those of earlier releases did.
func (r *run) peakExceeded() bool {
	rate := orZero(r.Figures.TokensPerSecond)
	share, known := r.Figures.ShareOfPeak.Get()
	if !known {
		return rate > 0 && orZero(r.Figures.PeakFLOPS) > 0
	}
	upper := 0.0
	if steady := r.steadyThroughput(); len(steady) > 0 {
		_, _, upper = steady.quartiles()
	}
	return share > 1 || share*upper > rate
}

// median summarizes a scaled series. It returns nothing if s is empty or scale is 0.
func median(name, unit string, s series, scale float64) []Result {
	if len(s) == 0 || scale == 0 {
		return nil
	}
	lower, middle, upper := s.quartiles()
	result := Result{name, middle * scale, unit, nil, fmt.Sprintf("step %d", s[0].step)}
	if len(s) > 1 {
		result.Range = []float64{lower * scale, upper * scale}
		result.Basis = fmt.Sprintf("median and quartiles of steps %d to %d", s[0].step, s.last().step)
	}
	return []Result{result}
}

// results is never nil, so that JSON has a list.
func (r *run) results() []Result {
	return append(append([]Result{}, r.learningResults()...), r.performanceResults()...)
}

func (r *run) learningResults() []Result {
	lossUnit := map[bool]string{false: "nats/token", true: "nats/pair"}[r.dpo]
	losses := r.loss.after(r.lastDataChange().ResumedStep)
	all := median("training loss", lossUnit, losses[len(losses)*9/10:], 1)
	if loss, ok := r.Figures.HeldOutLoss.Get(); ok {
		all = append(all, Result{"held-out loss", loss, lossUnit, nil, r.exportedWeights() + ", all held-out data"})
	}
	if s := r.Figures.SwappedImages; s != nil {
		all = append(all, Result{"loss with swapped images", s.Swapped, "nats/token", nil, fmt.Sprintf("held out; %#.4g with the rows' own images", s.Own)})
	}
	if r.isGRPO() {
		all = r.grpoResults() // in place of the losses
	}
	all = append(all, r.rewardResults()...)
	all = append(all, r.taskResults()...)
	if load, ok := r.Figures.BusiestExpertLoad.Get(); ok {
		all = append(all, Result{"busiest expert", load, "ratio", nil, "its rows over the mean in its block, on rank 0"})
	}
	return append(all, r.sourceResults()...)
}

func (r *run) performanceResults() []Result {
	steady := r.steadyThroughput()
	all := append(median("tokens/s", "tokens/s", steady, 1), median("MFU", "fraction", steady, r.mfuScale())...)
	if share := orZero(r.Figures.PaddingShare); share >= notablePadding {
		basis := fmt.Sprintf("of rank 0's computed rows; its batches had %.0f%%", 100*share)
		all = append(all, Result{"padding", orZero(r.Figures.ComputedPaddingShare), "fraction", nil, basis})
	}
	if rate := orZero(r.Figures.TokensPerSecond); rate > 0 {
		all = append(all, median("examples/s", "examples/s", steady, orZero(r.Figures.ExamplesPerSecond)/rate)...)
	}
	if seconds, ok := r.Figures.ReferenceSeconds.Get(); ok {
		all = append(all, Result{"reference pass", seconds, "seconds", nil, "seconds for all pairs, before step 1"})
	}
	if saved, ok := r.Data.SavedTokens.Get(); ok && orZero(r.Data.Tokens) > 0 {
		all = append(all, Result{
			"shared-prefix saving", float64(saved) / float64(orZero(r.Data.Tokens)+r.Data.ReplayTokens), "fraction", nil, "of the training tokens",
		})
	}

	var host, gpu int64
	for _, s := range r.trainingAttempt().RankStats {
		host, gpu = max(host, orZero(s.HostMemory.Measured)), max(gpu, orZero(s.GPUMemory.Measured))
	}
	if gpu > 0 {
		all = append(all, Result{"GPU memory", float64(gpu), "bytes", nil, "peak of the largest rank"})
	}
	if host > 0 {
		all = append(all, Result{"host memory", float64(host), "bytes", nil, "peak RSS of the largest rank"})
	} else if host, ok := r.Figures.PeakMemory.Get(); ok {
		all = append(all, Result{"host memory", float64(host), "bytes", nil, "peak RSS of rank 0"})
	}
	return all
}
