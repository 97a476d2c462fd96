package grpo

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// The episodes of a function differ in size, which the column savedSize of their scores records. One is saved as
// a list of calls. Each has a header, the high and low half of each id of Call.Own, and four arrays for
// its reply: ids, log-probabilities, entropies and the user's advantages.

// The fields of a saved call's header.
const (
	callBase = iota
	callShared
	callOwn
	callReply
	callFinish  // index in callFinishes
	callScored  // 1 with a Score
	callTrained // 0 if that is None
	callAdvantage
	callHeader
)

var callFinishes = []string{decode.Stop, decode.Length, decode.Context, decode.Complete}

func savedCallsLen(e *episode.Episode) int {
	return callHeader*len(e.ModelCalls) + 2*e.ContextTokens() + 4*len(e.IDs)
}

// appendCalls saves e. advantages is nil without the user's function.
func appendCalls(dst []float32, e *episode.Episode, advantages []float32) []float32 {
	flag := map[bool]float32{true: 1}
	if advantages == nil {
		advantages = make([]float32, len(e.IDs))
	}
	for _, c := range e.ModelCalls {
		header := [callHeader]float32{
			callBase: float32(c.Base), callShared: float32(c.Shared), callOwn: float32(len(c.Own)), callReply: float32(c.To - c.From),
			callFinish: float32(slices.Index(callFinishes, c.Finish)), callScored: flag[c.Score != nil],
			callTrained: flag[c.IsTrained()], callAdvantage: c.Advantage,
		}
		dst = append(dst, header[:]...)
		for _, id := range c.Own {
			dst = append(dst, float32(id>>16), float32(uint16(id)))
		}
		for _, id := range e.IDs[c.From:c.To] {
			dst = append(dst, float32(id))
		}
		for _, values := range [][]float32{e.LogProbs, e.Entropies, advantages} {
			dst = append(dst, values[c.From:c.To]...)
		}
	}
	return dst
}

// decodeCalls reverses appendCalls. Of a call's Score, it restores only whether there was a reward.
func decodeCalls(p *data.Prompt, src []float32) (e episode.Episode, advantages []float32) {
	next := func(n int) []float32 {
		values := src[:n]
		src = src[n:]
		return values
	}
	e = episode.Single(p, decode.Reply{})
	e.SetCalls(nil)
	for len(src) > 0 {
		header := next(callHeader)
		n := int(header[callReply])
		c := episode.Call{
			Base: int(header[callBase]), Shared: int(header[callShared]), From: len(e.IDs), To: len(e.IDs) + n,
			Finish: callFinishes[int(header[callFinish])], Advantage: header[callAdvantage],
		}
		if header[callTrained] == 0 {
			c.Score = &reward.CallScore{}
		} else if header[callScored] == 1 {
			c.Score = &reward.CallScore{Reward: new(0.0)}
		}
		for halves := range slices.Chunk(next(2*int(header[callOwn])), 2) {
			c.Own = append(c.Own, int32(halves[0])<<16|int32(halves[1]))
		}
		for _, id := range next(n) {
			e.IDs = append(e.IDs, int32(id))
		}
		e.LogProbs = append(e.LogProbs, next(n)...)
		e.Entropies = append(e.Entropies, next(n)...)
		advantages = append(advantages, next(n)...)
		if e.Stopped() {
			e.Finish = c.Finish
		}
		e.ModelCalls = append(e.ModelCalls, c)
	}
	if len(e.ModelCalls) > 0 {
		e.PromptIDs = e.ModelCalls[0].Own
	}
	return e, advantages
}

// saveCalls returns the tensors of this rank's groups. A group without calls has none.
func (t *Trainer) saveCalls(r *Rollout) map[string][]float32 {
	tensors := map[string][]float32{}
	for k, i := range OwnIndexes(t.Generator.Engine.Plan, len(r.prompts), t.NumGenerations) {
		var advantages []float32
		if t.Advantages != "" {
			advantages = r.user.tokens[k]
		}
		if len(r.Episodes[k].ModelCalls) > 0 {
			name := groupTensor(i / t.NumGenerations)
			tensors[name] = appendCalls(tensors[name], &r.Episodes[k], advantages)
		}
	}
	return tensors
}

// restoreCalls reads a group into r, which has its scores.
func (t *Trainer) restoreCalls(r *Rollout, group int, read func(tensor string, dst []float32) error) error {
	sizes := r.scores.counts[savedSize][group*t.NumGenerations:][:t.NumGenerations]
	values := make([]float32, int(total(sizes)))
	if len(values) > 0 {
		if err := read(groupTensor(group), values); err != nil {
			return err
		}
	}
	for _, size := range sizes {
		e, advantages := decodeCalls(r.prompts[group], values[:int(size)])
		values = values[int(size):]
		r.Episodes = append(r.Episodes, e)
		if r.user.restored {
			r.user.tokens = append(r.user.tokens, advantages)
		}
	}
	return nil
}
