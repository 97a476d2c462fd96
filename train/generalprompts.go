package train

import (
	"context"
	"errors"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/hfcache"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/train/internal/probe"
)

// generalPrompts is the state of train.drift and data.replay, for which the initial weights answer general prompts.
type generalPrompts struct {
	stops  []int32            // that end a chat's reply
	probes probe.Set          // nil if drift is not measured
	timer  passTimer          // of the probes
	replay map[string][]int32 // the replies by data.ReplayPrompt.Key; nil until they are known
}

// generalDecoding is the shape of generation on one of that many ranks, if only general prompts are answered.
// Its caches suit most chat templates; see Run.planGeneralPrompts for the others.
func generalDecoding(maxPositions, ranks int) fsdp.Decoding {
	const batch, length = 16, 96
	return TaskSettings{Batch: (batch + ranks - 1) / ranks}.decoding(min(length, maxPositions))
}

// chatModelTemplate returns the run's chat template, or the reason why the initial weights cannot follow it.
func (r *Run) chatModelTemplate(ctx context.Context, tok *tokenizer.Tokenizer) (*chat.Template, error) {
	if r.weights == nil && !r.Work.Resuming && !hfcache.SkipsWeights(ctx) {
		return nil, errors.New("the initial weights are random")
	}
	if tok == nil || r.Work.Data.Tokenizer == data.TokenizerTrain {
		return nil, errors.New("the run does not use the model's tokenizer")
	}
	if _, err := chat.Load(tok.Dir()); errors.Is(err, chat.ErrNoTemplate) {
		return nil, errors.New("the model has no chat template of its own")
	}
	template, err := chat.LoadFrom(r.Work.Data.ChatTemplate, tok.Dir())
	if err != nil {
		return nil, err
	}
	for _, id := range template.StopTokens(tok) {
		if int(id) >= r.Model.Config.Vocab || r.weights != nil && (head{r.weights, r.Model.Config}).untrained(id) && !r.hasTrainedRow(id) {
			return nil, errors.New("the model was not trained on its chat template")
		}
	}
	return template, nil
}

// checkGeneralPrompts renders the probes. If the model cannot chat, it turns off drift and replay, with a note.
// It precedes reading the data.
func (r *Run) checkGeneralPrompts(ctx context.Context, tok *tokenizer.Tokenizer, log func(string, ...any)) {
	rows := &r.Work.Data
	if rows.Replay == 0 && len(rows.ReplayPrompts) > 0 {
		log("warning: data.replay_prompts has no effect without data.replay; set that to 0.1")
	}
	if !r.Work.Train.Drift && rows.Replay == 0 {
		return
	}
	template, err := r.chatModelTemplate(ctx, tok)
	if err == nil {
		r.general.stops = template.StopTokens(tok)
	} else if rows.Replay > 0 {
		log("note: data.replay is skipped: %v", err)
		rows.Replay = 0
	}
	if !r.Work.Train.Drift {
		return
	}
	if err == nil {
		r.general.probes, err = newProbes(tok, template, r.Plan.Options)
	}
	if err != nil {
		log("note: train.drift is skipped: %v", err)
	}
}

// newProbes returns probes that the model can read.
func newProbes(tok *tokenizer.Tokenizer, template *chat.Template, o fsdp.Options) (probe.Set, error) {
	probes, err := probe.NewSet(tok, template)
	for _, p := range probes {
		if err := checkPrompt(tok, p.Prompt, false, o.Model.MaxPositions, o.Model.Vocab); err != nil {
			return nil, err
		}
	}
	return probes, err
}

// planGeneralPrompts lengthens the KV caches if a general prompt needs it, as beside short rows or with a long
// default system prompt. Drift is skipped if that would use up the device's headroom.
func (r *Run) planGeneralPrompts(place Place, log func(string, ...any)) error {
	const maxFill = 0.95
	replay := 0
	for _, p := range r.Data.ReplayPrompts() {
		replay = max(replay, len(p.IDs)+p.MaxTokens)
	}
	if err := r.lengthenCaches(place, replay, 1); err != nil {
		return err
	}
	if err := r.lengthenCaches(place, r.general.probes.CacheLen(), maxFill); err != nil {
		log("note: train.drift is skipped: its KV caches do not fit in memory; %s", driftLater)
		r.general.probes = nil
	}
	return nil
}

// lengthenCaches keeps the plan if it fails, as it does if the caches grow it beyond that share of the device's memory.
func (r *Run) lengthenCaches(place Place, length int, fill float64) error {
	o := r.Plan.Options
	length = min(length, o.Model.MaxPositions)
	if length <= o.Decoding.CacheLen {
		return nil
	}
	o.Decoding.CacheLen = length
	info := r.info
	info.Memory = int64(fill * float64(info.Memory))
	plan, err := fsdp.FullestPlan(o)
	if err == nil {
		err = place.fit(plan, info)
	}
	if err == nil && isPipeline(plan) {
		plan, err = fsdp.NewPlan(o)
	}
	if err == nil {
		r.Plan = plan
	}
	return err
}

// generalGenerator answers general prompts greedily.
func (r *Run) generalGenerator() *generator {
	return newGenerator(r.Engine, r.Data.Tokenizer, slices.Concat(r.general.stops, r.Data.StopTokens()), Sample{})
}
