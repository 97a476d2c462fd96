package trained

import (
	"context"
	"slices"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
	"github.com/gofsdp/gofsdp/internal/train"
)

// Recorder keeps the record of the model that a run is training.
type Recorder struct {
	// Initial is the record before training. Its Replies are an earlier stage's, until the caller replaces them.
	Initial Record
	run     *train.Run
}

// NewRecorder describes a run that was checked and has not started, with what the record of an earlier stage passes on.
func NewRecorder(ctx context.Context, run *train.Run) *Recorder {
	if !hasRows(run) {
		return &Recorder{run: run}
	}
	d, t := run.Data, run.Work.Train
	r := recordOf(run.Work.Data)
	r.Scoring = scoringOf(t.Task)
	r.Literal = r.Pattern != ""
	r.SeparateReasoning = t.GRPO.SeparateReasoning
	r.RewardArguments = t.GRPO.RewardArguments != ""
	r.Plain = d.Stats.PlainPrompts
	r.Formatted = r.Plain && data.SurveyPrompts(ctx, run.Work.Data, d.Tokenizer, false).HasFormat()
	r.HasSystem = d.Requests().System != ""
	r.Variables = PublicVariables(d.Requests().Variables)
	if d.Images.MaxTokens() > 0 {
		r.ImageTokens, r.ImageMinTokens = run.Work.ImageLimit(), run.Work.Data.Images.MinTokens
	}
	r.Videos, _ = imagefeed.VideoLimits(d.Images)
	earlier, _ := ReadRecord(d.Tokenizer.Dir())
	r.Replies = earlier.Replies
	r.InstructsOnce = earlier.InstructsOnce && r.HasInstruction
	if later := d.Requests().LaterMessage; later != "" && r.HasInstruction {
		r.InstructsOnce = sharedInstruction(run.Work.Data).Apply(later) != later
	}
	r.HiddenTokens = earlier.HiddenTokens || len(specialtokens.Trained(d)) > 0
	for _, id := range d.StopTokens() {
		r.StopTokens = append(r.StopTokens, string(d.Tokenizer.TokenBytes(id)))
	}
	for _, token := range earlier.StopTokens {
		if !slices.Contains(r.StopTokens, token) {
			r.StopTokens = append(r.StopTokens, token)
		}
	}
	return &Recorder{r, run}
}

func hasRows(run *train.Run) bool { return run.Data.Tokenizer != nil && !run.Work.Data.Random() }

// Record returns the record of the run's current weights.
func (r *Recorder) Record() Record {
	now := r.Initial
	now.HiddenTokens = now.HiddenTokens || r.run.WritesHiddenTokens.Load()
	return now
}

// Exporter returns the run's exporter. It writes the record in place of that of an earlier stage.
func (r *Recorder) Exporter() train.Exporter {
	e := train.NewExporter(r.run)
	if hasRows(r.run) {
		e.TokenizerConfig = r.Record().storedKeys()
	}
	return e
}
