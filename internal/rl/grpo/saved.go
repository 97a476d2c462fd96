package grpo

import (
	"encoding/json"
	"fmt"
	"math"
	"path"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
)

// savedRollout describes a rollout in a checkpoint.
type savedRollout struct {
	First  int    `json:"first_step"` // counted from 0
	End    int    `json:"end_step"`
	Digest string `json:"digest"`
	// Scores has the bits of Scores.columns; see savesScores.
	Scores [][]uint64 `json:"scores,omitempty"`
	// Rounds and Replaced are those of the Rollout, if tied groups are replaced. Replaced has only the steps that remain.
	Rounds   []int              `json:"rounds,omitempty"`
	Replaced map[int][][]uint64 `json:"replaced,omitempty"` // by step of the run
}

// savesScores reports whether a restored rollout cannot be scored again: the environments' instances
// are gone, or the scores have decided which groups or advantages it has.
func (s Settings) savesScores() bool {
	return s.HasTools() || s.ReplacesTiedGroups() || s.Advantages != ""
}

// digest identifies the prompts and the settings that decided the episodes and their saved scores.
func (t *Trainer) digest(r *Rollout) string {
	identity := fmt.Appendln(nil, int64(t.Seed), t.Updates(), t.NumGenerations, t.MaxCompletionLength, t.Temperature)
	for _, p := range r.prompts {
		identity = fmt.Appendln(identity, p.PromptIDs)
		if t.HasTools() {
			schemas, _ := t.functions.Schemas(p.Row) // an error ends the next rollout
			identity = fmt.Appendln(identity, p.Row, schemas)
		}
	}
	if t.HasTools() {
		identity = fmt.Appendln(identity, t.MaxToolCallingIterations, t.MaxPromptTokens, t.functions.Names())
	}
	if t.Episode != "" {
		identity = fmt.Appendln(identity, "calls", t.MaxCalls())
	}
	if t.SeparateReasoning {
		identity = fmt.Appendln(identity, "separate_reasoning")
	}
	if t.RewardArguments != "" && t.savesScores() {
		identity = fmt.Appendln(identity, t.RewardArguments)
	}
	if t.DoneAttribute != "" {
		identity = fmt.Appendln(identity, t.DoneAttribute)
	}
	if t.Iterations() > 1 {
		identity = fmt.Appendln(identity, "iterations", t.NumIterations)
	}
	if t.topP() < 1 {
		identity = fmt.Appendln(identity, "top_p", t.TopP)
	}
	if t.SequenceRatios() { // the saved log-probabilities are the recomputed ones
		identity = fmt.Appendln(identity, t.ImportanceSamplingLevel)
	}
	if t.ReplacesTiedGroups() {
		identity = fmt.Appendln(identity, "rounds", t.MaxSamplingRounds, t.functions.Names())
	}
	if t.Advantages != "" { // its file may move
		identity = fmt.Appendln(identity, "advantages", path.Base(t.Advantages), t.functions.Names())
	}
	return record.Hash(identity)
}

// A group is saved as one tensor, so that any mesh can read it. Each episode in it has its length, its index in
// savedFinishes, and then three arrays of MaxCompletionLength: ids, log-probabilities and entropies. With tools, these
// follow: an array with 1 for each masked token, the prompt's length, and MaxPromptTokens pairs with the high and low
// half of its ids, since those of images can exceed 2²⁴.
const savedHeader = 2

var savedFinishes = []string{decode.Stop, decode.Length, decode.Context}

func (t *Trainer) savedLen() int {
	n := savedHeader + 3*t.MaxCompletionLength
	if t.HasTools() {
		n += t.MaxCompletionLength + 1 + 2*t.MaxPromptTokens
	}
	if t.Advantages != "" {
		n += t.MaxCompletionLength // see savedAdvantages
	}
	return n
}

// savedArray returns array k of a saved episode, and all that follows it.
func (t *Trainer) savedArray(saved []float32, k int) []float32 {
	return saved[savedHeader+k*t.MaxCompletionLength:]
}

func groupTensor(group int) string { return fmt.Sprint("rollout/group_", group) }

func (t *Trainer) encodeEpisode(e episode.Episode, dst []float32) {
	dst[0], dst[1] = float32(len(e.IDs)), float32(slices.Index(savedFinishes, e.Finish))
	for i, id := range e.IDs {
		t.savedArray(dst, 0)[i] = float32(id)
		if !e.IsSampled(i) { // exact below 2²⁴
			t.savedArray(dst, 3)[i] = 1
		}
	}
	copy(t.savedArray(dst, 1), e.LogProbs)
	copy(t.savedArray(dst, 2), e.Entropies)
	if t.HasTools() {
		prompt := t.savedArray(dst, 4)
		prompt[0] = float32(len(e.PromptIDs))
		for i, id := range e.PromptIDs {
			prompt[1+2*i], prompt[2+2*i] = float32(id>>16), float32(uint16(id))
		}
	}
}

func (t *Trainer) decodeEpisode(p *data.Prompt, src []float32) episode.Episode {
	n := int(src[0])
	e := episode.Single(p, decode.Reply{
		Finish:    savedFinishes[int(src[1])],
		LogProbs:  t.savedArray(src, 1)[:n],
		Entropies: t.savedArray(src, 2)[:n],
	})
	for _, id := range t.savedArray(src, 0)[:n] {
		e.IDs = append(e.IDs, int32(id))
	}
	if !t.HasTools() {
		return e
	}
	for _, masked := range t.savedArray(src, 3)[:n] {
		e.Masked = append(e.Masked, masked > 0)
	}
	prompt := t.savedArray(src, 4)
	e.PromptIDs = make([]int32, int(prompt[0]))
	for i := range e.PromptIDs {
		e.PromptIDs[i] = int32(prompt[1+2*i])<<16 | int32(prompt[2+2*i])
	}
	return e
}

// saveTurns returns the tensors of this rank's groups.
func (t *Trainer) saveTurns(r *Rollout) map[string][]float32 {
	tensors, size := map[string][]float32{}, t.savedLen()
	for k, i := range OwnIndexes(t.Generator.Engine.Plan, len(r.prompts), t.NumGenerations) {
		name, member := groupTensor(i/t.NumGenerations), i%t.NumGenerations
		if member == 0 {
			tensors[name] = make([]float32, t.NumGenerations*size)
		}
		dst := tensors[name][member*size:][:size]
		t.encodeEpisode(r.Episodes[k], dst)
		if t.Advantages != "" {
			copy(t.savedAdvantages(dst), r.user.tokens[k])
		}
	}
	return tensors
}

// restoreTurns reads a group into r.
func (t *Trainer) restoreTurns(r *Rollout, group int, read func(tensor string, dst []float32) error) error {
	values := make([]float32, t.NumGenerations*t.savedLen())
	if err := read(groupTensor(group), values); err != nil {
		return err
	}
	for saved := range slices.Chunk(values, t.savedLen()) {
		e := t.decodeEpisode(r.prompts[group], saved)
		r.Episodes = append(r.Episodes, e)
		if r.user.restored {
			r.user.tokens = append(r.user.tokens, t.savedAdvantages(saved)[:len(e.IDs)])
		}
	}
	return nil
}

// Save returns the current rollout for a checkpoint after that many steps, with the tensors of this rank's groups.
// Both results are nil unless the rollout has been trained on in part.
func (t *Trainer) Save(steps int) (description []byte, tensors map[string][]float32) {
	r := t.Rollout
	if !r.covers(steps) || steps == r.First {
		return nil, nil
	}
	if t.Episode != "" {
		tensors = t.saveCalls(r)
	} else {
		tensors = t.saveTurns(r)
	}
	saved := savedRollout{First: r.First, End: r.End, Digest: t.digest(r)}
	if t.savesScores() {
		saved.Scores = mapCells(r.scores.columns(), math.Float64bits)
	}
	if t.ReplacesTiedGroups() {
		saved.Rounds = r.rounds
		saved.Replaced = map[int][][]uint64{}
		for step := steps; step < r.End; step++ {
			saved.Replaced[r.First+r.partOf(step)] = mapCells(r.replaced[r.partOf(step)].columns(), math.Float64bits)
		}
	}
	description, _ = json.Marshal(saved) // it has no floats
	return description, tensors
}

// Restore reads this rank's part of the rollout that Save described. After a change to the prompts, to
// sampling or to the tools' schemas it reads nothing, and the next step begins a new rollout.
func (t *Trainer) Restore(description []byte, read func(tensor string, dst []float32) error) error {
	var saved savedRollout
	if err := json.Unmarshal(description, &saved); err != nil {
		return fmt.Errorf("reading the checkpoint's rollout: %w", err)
	}
	r := t.newRollout(saved.First, saved.End)
	copy(r.rounds, saved.Rounds)
	for group, round := range r.rounds {
		if round > 0 {
			r.prompts[group] = t.replacementPrompt(r, group)
		}
	}
	if t.digest(r) != saved.Digest {
		return nil
	}
	for i := range r.replaced {
		if columns := saved.Replaced[r.First+i]; len(columns) > 0 {
			r.replaced[i] = t.newScores(mapCells(columns, math.Float64frombits), t.NumGenerations)
		}
	}
	r.user.restored = t.Advantages != ""
	if saved.Scores != nil {
		columns := mapCells(saved.Scores, math.Float64frombits)
		if len(columns) == failed+len(t.functions.Names()) { // from a release in which no episode could fail
			columns = slices.Insert(columns, failed, make([]float64, len(columns[0])))
		}
		r.scores = t.newScores(columns, t.NumGenerations)
	}
	restore := t.restoreTurns
	if t.Episode != "" {
		restore = t.restoreCalls
	}
	for _, group := range OwnIndexes(t.Generator.Engine.Plan, len(r.prompts), 1) {
		if err := restore(r, group, read); err != nil {
			return err
		}
	}
	t.Rollout = r
	return nil
}

func mapCells[From, To any](table [][]From, convert func(From) To) [][]To {
	converted := make([][]To, len(table))
	for i, column := range table {
		for _, cell := range column {
			converted[i] = append(converted[i], convert(cell))
		}
	}
	return converted
}
