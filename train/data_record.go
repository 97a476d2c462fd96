package train

import (
	"github.com/gofsdp/gofsdp/checkpoint"
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/base/hfcache"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/pixels"
	"github.com/gofsdp/gofsdp/internal/modelfile/rowrecord"
	"github.com/gofsdp/gofsdp/internal/training/imagefeed"
)

// exportRowRecord records how the rows were formatted, in place of the record of an earlier stage.
func (r *Run) exportRowRecord(x *checkpoint.Export) {
	if r.Data.Tokenizer == nil || r.Work.Data.Random() {
		return
	}
	x.TokenizerConfig = map[string]any{rowrecord.Key: nil}
	if r.Data.Images.MaxTokens() > 0 { // an export of the whole model writes this to the processor's files
		x.TokenizerConfig[hfcache.ImageTokensKey] = r.Work.imageLimit()
		x.TokenizerConfig[pixels.MinTokensKey] = nil // removes that of an earlier stage
		if n := r.Work.Data.Images.MinTokens; n > 0 {
			x.TokenizerConfig[pixels.MinTokensKey] = n
		}
	}
	if limits, ok := imagefeed.VideoLimits(r.Data.Images); ok {
		x.TokenizerConfig[pixels.VideoKey] = limits
	}
	rows, task := rowrecord.Of(r.Work.Data), r.Work.Train.Task
	rows.Scoring = rowrecord.ScoringOf(task.AnswerMarker, task.AnswerPattern, task.Aliases)
	rows.Literal = rows.Pattern != ""
	rows.SeparateReasoning = r.Work.Train.GRPO.SeparateReasoning
	rows.RewardArguments = r.Work.Train.GRPO.RewardArguments != ""
	rows.Plain = r.Data.Stats.PlainPrompts
	if rows.Chat || rows.Plain || rows.Settings != nil || rows.CompletionLength > 0 ||
		rows.WholeRows || rows.Scoring != (rowrecord.Scoring{}) {
		x.TokenizerConfig[rowrecord.Key] = rows
	}
	if r.thinking.mixed {
		x.TokenizerConfig[chat.MixedThinkingKey] = true
	} else if r.thinking.most != "" {
		x.TokenizerConfig[chat.MixedThinkingKey] = nil
	}
}

// evalChatFlag is the flag with which eval reads plain prompts as chats.
const evalChatFlag = "--set data.template.chat=true"

// notePlainPrompts names the flag that makes chats, if the model has a chat template and no record of
// training without it.
func notePlainPrompts(rows data.Settings, tok *tokenizer.Tokenizer, flag string, log func(string, ...any)) {
	trained, _ := rowrecord.Read(tok.Dir())
	if _, err := chat.LoadFrom(rows.ChatTemplate, tok.Dir()); err == nil && !trained.Plain && !rows.Template.Chat {
		orDiscard(log)("note: the prompts are continued as plain text; %s sends them through the model's chat template", flag)
	}
}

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
