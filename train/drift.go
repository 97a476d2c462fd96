package train

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/training/drift"
	"github.com/gofsdp/gofsdp/internal/training/samplelimit"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/probe"
)

// The shares of drift's time limit by which the base's replies and their scoring end. The rest is for the quoted reply.
const (
	driftBaseShare    = 0.42
	driftScoringShare = 0.9
)

const (
	driftLater   = "run gofsdp eval --drift on the export instead"
	replayRemedy = "repeat gofsdp init with --replay --force, which sets data.replay: 0.1, and train again"
)

// DriftBefore answers the prompts of train.drift with the initial weights, within a limit that follows from the
// predicted trainingSeconds. A resumed run takes the replies from its checkpoint. It is collective, and fails only
// if ctx ends or the engine does. log may be nil.
func (r *Run) DriftBefore(ctx context.Context, trainingSeconds float64, log func(string, ...any)) error {
	state, log := &r.general, orDiscard(log)
	if state.probes == nil {
		return nil
	}
	limit := driftBaseShare * samplelimit.Seconds(trainingSeconds)
	if r.Resume != nil {
		state.probes = nil
		state.timer.spent = limit
		if json.Unmarshal(r.Resume.Drift, &state.probes) != nil {
			log("note: train.drift is skipped: the checkpoint has no replies of the initial weights; %s", driftLater)
		}
		return nil
	}
	log("drift: answering %s before training", Number(len(state.probes), "general prompt"))
	err := state.probes.Answer(ctx, r.timedGenerator(limit))
	if errors.Is(err, decode.ErrNotFinite) { // the first step reports where
		state.probes = nil
		return nil
	}
	return err
}

// timedGenerator ends generation when drift has taken that many seconds in all.
func (r *Run) timedGenerator(seconds float64) decode.Generator {
	g := r.generalGenerator()
	r.general.timer.limit = seconds
	r.general.timer.attach(g)
	return g.Generator
}

// DriftReplies returns what a checkpoint keeps of DriftBefore as JSON, or nil if there is nothing.
func (r *Run) DriftReplies() []byte {
	if r.Resume != nil {
		return r.Resume.Drift
	}
	if r.general.probes == nil {
		return nil
	}
	encoded, _ := json.Marshal(r.general.probes) // the losses are finite, so they always encode
	return encoded
}

// MeasureDrift scores the current weights on the replies of DriftBefore, given the measured trainingSeconds.
// It is collective, and follows RestoreBest. The result is nil if drift is off or was skipped.
func (r *Run) MeasureDrift(ctx context.Context, trainingSeconds float64) (*record.Drift, error) {
	state := &r.general
	if state.probes == nil {
		return nil, nil
	}
	limit := samplelimit.Seconds(trainingSeconds)
	state.timer.spent = min(state.timer.spent, driftBaseShare*limit) // training may have ended far earlier than predicted
	quoting := func() decode.Generator { return r.timedGenerator(limit) }
	d, err := state.probes.Compare(ctx, r.Data.Tokenizer, r.timedGenerator(driftScoringShare*limit), quoting)
	if errors.Is(err, probe.ErrNoTime) {
		return nil, fmt.Errorf("%w, since it takes at most %s; %s", err, samplelimit.Rule, driftLater)
	} else if err != nil {
		return nil, err
	}
	remedy := r.Work.Train.objective().driftRemedy
	if r.Work.Data.Replay > 0 {
		remedy = "raise data.replay, name more prompts in data.replay_prompts, or lower train.lr"
	}
	d.Warning = drift.Warning(*d, remedy)
	return d, nil
}
