package train

import (
	"slices"
	"sync/atomic"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/usage"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
)

// describeUse returns the record of the run's exports, with what the record of an earlier stage passes on.
func (r *Run) describeUse() (u usage.Record) {
	tok, t := r.Data.Tokenizer, r.Work.Train
	if tok == nil || r.Work.Data.Random() {
		return u
	}
	u = usage.Of(r.Work.Data)
	u.Scoring = usage.ScoringOf(t.Task.AnswerMarker, t.Task.AnswerPattern, t.Task.Aliases)
	u.Literal = u.Pattern != ""
	u.SeparateReasoning = t.GRPO.SeparateReasoning
	u.RewardArguments = t.GRPO.RewardArguments != ""
	u.Plain = r.Data.Stats.PlainPrompts
	u.HasSystem = r.Data.Requests().System != ""
	u.Variables = usage.PublicVariables(r.Data.Requests().Variables)
	if r.Data.Images.MaxTokens() > 0 {
		u.ImageTokens, u.ImageMinTokens = r.Work.imageLimit(), r.Work.Data.Images.MinTokens
	}
	u.Videos, _ = imagefeed.VideoLimits(r.Data.Images)
	earlier, _ := usage.Read(tok.Dir())
	u.Replies = earlier.Replies
	u.HiddenTokens = earlier.HiddenTokens || len(specialtokens.Trained(r.Data)) > 0
	for _, id := range r.Data.StopTokens() {
		u.StopTokens = append(u.StopTokens, string(tok.TokenBytes(id)))
	}
	for _, token := range earlier.StopTokens {
		if !slices.Contains(u.StopTokens, token) {
			u.StopTokens = append(u.StopTokens, token)
		}
	}
	return u
}

// usageState is the record of a run's exports.
type usageState struct {
	checked      usage.Record // before training
	writesHidden atomic.Bool  // a checkpoint reads it in the background
}

// Usage returns how the model is to be used, as its exports record it.
func (r *Run) Usage() usage.Record {
	u := r.usage.checked
	u.HiddenTokens = u.HiddenTokens || r.usage.writesHidden.Load()
	return u
}

// NoteHiddenTokens records that the model's sampled replies have tokens that servers hide.
func (r *Run) NoteHiddenTokens() { r.usage.writesHidden.Store(true) }

// SetReplies replaces an earlier stage's description of the replies in the record. Call it before training.
func (r *Run) SetReplies(replies usage.Replies) { r.usage.checked.Replies = replies }

// RowsAfter says what has become of each row after that many steps. It is nil for random data.
func (r *Run) RowsAfter(steps int) *rowcount.Counts {
	s := r.Work.Train
	if s.Generates() {
		return r.Data.RowsAfter(steps * s.GRPO.PromptsPerStep)
	}
	packs := steps * s.stepSequences()
	if s.Steps == 0 && s.padsLastStep(r.Data.Train) {
		packs = min(packs, s.Epochs*r.Data.Train.Packs())
	}
	return r.Data.RowsAfter(packs)
}
