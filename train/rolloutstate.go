package train

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
)

// sampledRollout holds the completions of the steps [first,end), which were all sampled with the weights
// before step first. Those weights are gone after that step, so a checkpoint within the rollout keeps the completions.
type sampledRollout struct {
	first, end int
	prompts    []*data.Prompt // of all ranks, step after step
	replies    []decode.Reply // of this rank, in the order of ownIndexes
}

func newRollout(g GRPO, d *data.Data, first, end int) *sampledRollout {
	r := &sampledRollout{first: first, end: end}
	for step := first; step < end; step++ {
		r.prompts = append(r.prompts, d.Prompts.Step(step, g.PromptsPerStep)...)
	}
	return r
}

// covers reports whether r, which may be nil, has the completions of a step.
func (r *sampledRollout) covers(step int) bool { return r != nil && r.first <= step && step < r.end }

// groupsOf returns the range of r.prompts that a step trains on.
func (r *sampledRollout) groupsOf(step int) (from, to int) {
	perStep := len(r.prompts) / (r.end - r.first)
	return (step - r.first) * perStep, (step - r.first + 1) * perStep
}

// savedRollout describes a rollout in a checkpoint.
type savedRollout struct {
	First  int    `json:"first_step"` // counted from 0
	End    int    `json:"end_step"`
	Digest string `json:"digest"`
}

// digest identifies the prompts and the settings that decided the completions.
func (r *sampledRollout) digest(s Settings) string {
	g := s.GRPO
	identity := fmt.Appendln(nil, s.Seed, g.updates(), g.NumGenerations, g.MaxCompletionLength, g.Temperature)
	for _, p := range r.prompts {
		identity = fmt.Appendln(identity, p.PromptIDs)
	}
	return record.Hash(identity)
}

// A group is saved as one tensor, so that any mesh can read it. Each reply in it has its length, its index in
// savedFinishes, and then three arrays of MaxCompletionLength: ids, log-probabilities and entropies.
const savedReplyHeader = 2

var savedFinishes = []string{decode.Stop, decode.Length, decode.Context}

func savedReplyLen(g GRPO) int { return savedReplyHeader + 3*g.MaxCompletionLength }

func groupTensor(group int) string { return fmt.Sprint("rollout/group_", group) }

func encodeReply(r decode.Reply, dst []float32) {
	dst[0], dst[1] = float32(len(r.IDs)), float32(slices.Index(savedFinishes, r.Finish))
	arrays := dst[savedReplyHeader:]
	for i, id := range r.IDs {
		arrays[i] = float32(id) // exact below 2²⁴
	}
	copy(arrays[len(arrays)/3:], r.LogProbs)
	copy(arrays[2*len(arrays)/3:], r.Entropies)
}

func decodeReply(src []float32) decode.Reply {
	n, arrays := int(src[0]), src[savedReplyHeader:]
	r := decode.Reply{Finish: savedFinishes[int(src[1])], LogProbs: arrays[len(arrays)/3:][:n], Entropies: arrays[2*len(arrays)/3:][:n]}
	for _, id := range arrays[:n] {
		r.IDs = append(r.IDs, int32(id))
	}
	return r
}

// Rollout returns what a checkpoint after that many steps must keep of an unfinished GRPO rollout, or nil
// if there is none; see Resume.Rollout. All ranks have the same description, and each has its own tensors, by name.
func (r *Run) Rollout(steps int) (description []byte, tensors map[string][]float32) {
	current, g := r.rollout, r.Work.Train.GRPO
	if !current.covers(steps) || steps == current.first {
		return nil, nil
	}
	tensors, size := map[string][]float32{}, savedReplyLen(g)
	for k, i := range ownIndexes(r.Plan, len(current.prompts), g.NumGenerations) {
		name, member := groupTensor(i/g.NumGenerations), i%g.NumGenerations
		if member == 0 {
			tensors[name] = make([]float32, g.NumGenerations*size)
		}
		encodeReply(current.replies[k], tensors[name][member*size:][:size])
	}
	description, _ = json.Marshal(savedRollout{current.first, current.end, current.digest(r.Work.Train)}) // it has no floats
	return description, tensors
}

// restoreRollout reads this rank's part of the checkpoint's rollout, if it has one. After a change to
// the prompts or to sampling it reads nothing, and the next step begins a new rollout.
func (r *Run) restoreRollout() error {
	if r.Resume.Rollout == nil {
		return nil
	}
	var saved savedRollout
	if err := json.Unmarshal(r.Resume.Rollout, &saved); err != nil {
		return fmt.Errorf("reading the checkpoint's rollout: %w", err)
	}
	g := r.Work.Train.GRPO
	restored := newRollout(g, r.Data, saved.First, saved.End)
	if restored.digest(r.Work.Train) != saved.Digest {
		return nil
	}
	for _, group := range ownIndexes(r.Plan, len(restored.prompts), 1) {
		values := make([]float32, g.NumGenerations*savedReplyLen(g))
		if err := r.Resume.ReadRollout(groupTensor(group), values); err != nil {
			return err
		}
		for reply := range slices.Chunk(values, savedReplyLen(g)) {
			restored.replies = append(restored.replies, decodeReply(reply))
		}
		r.tick()
	}
	r.rollout = restored
	return nil
}
