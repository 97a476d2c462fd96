package train

import (
	"errors"

	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/samplelimit"
)

// finishTimeLimit is the finish reason of a reply that LimitSamples has shortened.
const finishTimeLimit = "time_limit"

// ErrSampleShortened is the error of Run.Generate for a text that LimitSamples has cut off.
// The run can continue.
var ErrSampleShortened = errors.New("shortened, because samples take at most " + samplelimit.Rule)

// sampleTimers time the rounds of samplelimit.Shares.
type sampleTimers struct {
	base, tuned, prompts decode.Timer
	taskShare            float64 // of the limit; see LimitTask
}

// LimitSamples limits SampleBefore, Generate and SampleAfter together to a tenth of
// trainingSeconds, or one minute if that is more. All ranks call it with a prediction before
// training, and with the measured time afterwards; their values may differ.
func (r *Run) LimitSamples(trainingSeconds float64) {
	r.samples.timers.limit(trainingSeconds, len(r.samples.heldOut), len(r.samples.Prompts), r.Resume != nil)
}

// limit divides the time among that many held-out prompts and prompts to continue.
func (t *sampleTimers) limit(trainingSeconds float64, heldOut, prompts int, resumed bool) {
	s, least := samplelimit.Split(trainingSeconds, heldOut, prompts), samplelimit.Split(0, heldOut, prompts)
	s, least = s.BesideTask(t.taskShare), least.BesideTask(t.taskShare)
	spent := t.base.Spent
	if resumed { // an earlier attempt may have used its whole share
		spent = s.Base
	}
	// Even after a prediction that was far too high, the tuned replies get their share of a minute.
	t.base.Limit = s.Base
	t.prompts.Limit = s.Prompts
	t.tuned.Limit = max(s.Base+s.Tuned-spent, least.Tuned)
}
