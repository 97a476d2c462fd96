package train

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train/drift"
	"github.com/gofsdp/gofsdp/internal/train/forgetting"
)

// PrepareReplay puts the base's replies into the examples of data.replay. The base is the initial weights without
// any adapter. A resumed run takes the replies from its checkpoint. It is collective, and Train calls it if the
// caller has not. log may be nil.
func (r *Run) PrepareReplay(ctx context.Context, log func(string, ...any)) error {
	return r.forgetting.PrepareReplay(ctx, orDiscard(log))
}

// ReplayReplies returns what a checkpoint keeps of PrepareReplay as JSON, or nil if there is nothing.
func (r *Run) ReplayReplies() []byte { return r.forgetting.ReplayState() }

// DriftBefore answers the prompts of train.drift with the base of PrepareReplay, within a limit that follows from the
// predicted trainingSeconds. A resumed run takes the replies from its checkpoint. It is collective, and fails only
// if ctx ends or the engine does. log may be nil.
func (r *Run) DriftBefore(ctx context.Context, trainingSeconds float64, log func(string, ...any)) error {
	return r.forgetting.DriftBefore(ctx, trainingSeconds, orDiscard(log))
}

// DriftReplies returns what a checkpoint keeps of DriftBefore as JSON, or nil if there is nothing.
func (r *Run) DriftReplies() []byte { return r.forgetting.DriftState() }

// MeasureDrift scores the current weights on the replies of DriftBefore, given the measured trainingSeconds.
// It is collective, and follows RestoreBest. The result is nil if drift is off or was skipped.
func (r *Run) MeasureDrift(ctx context.Context, trainingSeconds float64) (*record.Drift, error) {
	return r.forgetting.MeasureDrift(ctx, trainingSeconds)
}

// checkGeneralPrompts sets up replay and drift once the data is read.
func (r *Run) checkGeneralPrompts(log func(string, ...any)) {
	w := r.Work
	s := forgetting.Settings{Data: r.Data, Replay: w.Data.Replay > 0, Drift: w.Train.Drift, Resuming: w.Resuming}
	if !s.Replay && !s.Drift {
		return
	}
	s.Training = drift.Training{Objective: w.Train.objective().name, DPOLoss: w.Train.DPO.LossType}
	s.Training.ContinuesAdapter = r.Model.adapter != nil
	if s.Replay {
		s.Training.ReplayExamples, _ = r.Data.Train.Replayed()
		s.Training.ReplayPrompts = len(r.Data.ReplayPrompts())
	}
	var stops []int32
	if tok := r.Data.Tokenizer; tok == nil {
		s.ProbesErr = errors.New("the run has no tokenizer")
	} else if template, err := chat.LoadFrom(w.Data.ChatTemplate, tok.Dir()); err != nil {
		s.ProbesErr = err
	} else {
		stops = template.StopTokens(tok)
		s.Probes, s.ProbesErr = forgetting.ProbesFor(tok, template, r.Plan.Options)
	}
	s.Stops = slices.Concat(stops, r.Data.StopTokens())
	s.NotChat = r.checkChatBase(stops)
	r.forgetting = forgetting.New(s, log)
}

// checkChatBase returns the reason, if any, to doubt that the base can follow a chat template with these stop tokens.
func (r *Run) checkChatBase(stops []int32) error {
	base := "the model"
	if r.Model.adapter != nil {
		base = "the adapter's base"
	}
	switch {
	case r.Model.weights == nil && !r.Work.Resuming && !r.Work.SkipWeights:
		return errors.New("the initial weights are random")
	case r.Data.Tokenizer == nil || r.Work.Data.Tokenizer == data.TokenizerTrain:
		return errors.New("the run does not use the model's tokenizer")
	case !hasChatTemplate(r.Model.Dir):
		return fmt.Errorf("%s has no chat template of its own", base)
	}
	rows := r.tokenRowsOf(r.Model.head(), stops...)
	for _, id := range stops {
		if id >= rows.Vocab || r.Model.weights != nil && rows.Untrained(id) {
			return fmt.Errorf("%s was not trained on its chat template", base)
		}
	}
	return nil
}

// attachForgetting gives replay and drift the engine.
func (r *Run) attachForgetting() {
	t := &r.forgetting
	t.Model = forgetting.Model{
		Generator: decode.NewTextGenerator(r.Engine, r.Data.Tokenizer, t.Stops, decode.Sampler{}).Generator,
		Reference: forgetting.Reference(r.Model.identity(), r.Plan.Options),
	}
	if r.Model.adapter != nil {
		t.Model.Adapter = r.Model.Name
	}
	if r.Resume != nil {
		t.Saved = &forgetting.Saved{Replay: r.Resume.Replay, Drift: r.Resume.Drift}
	} else if r.Model.adapter != nil && (t.Replay || t.Drift) {
		t.Model.WithoutAdapter = func(use func() error) error {
			return r.Model.withBase(r.Plan, func(base peft.ReadFunc) error {
				return forgetting.WithAdapter(r.Engine, adapterOff(r.Plan, base), use)
			})
		}
	}
}
