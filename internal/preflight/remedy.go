package preflight

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// minCompletionLength is the shortest GRPO completion that a remedy proposes, in tokens.
const minCompletionLength = 64

// findRemedies looks for settings with which a run that does not fit would. The error then ends with the mildest.
func (r *Report) findRemedies() {
	r.longest = r.problem.LongestSequence()
	if set := r.mildestRemedy(); set != nil {
		r.remedy = "; it fits with " + setFlags(set)
	} else if r.auto() {
		r.remedy = fmt.Sprintf("; no setting makes it fit on %s of this size", text.Count(r.cfg.Scaling.Workers, "rank"))
	}
}

// mildestRemedy lists the alternatives, and returns the assignments for a smaller kind of training, or else for
// shorter sequences, or else for both. It returns nil if none fits.
func (r *Report) mildestRemedy() []string {
	smallest, set := r.findAlternatives()
	if i := slices.IndexFunc(r.alternatives, func(a alternative) bool { return a.Fits }); i >= 0 {
		return r.alternatives[i].Set
	}
	if shorter := r.shorterSequences(); shorter != nil {
		return shorter
	}
	if shorter := smallest.shorterSequences(); shorter != nil {
		return slices.Concat(set, shorter)
	}
	return nil
}

func setFlags(assignments []string) string { return "--set " + strings.Join(assignments, " --set ") }

// shorterSequences returns the assignments for the longest sequences that fit, or nil if none do.
func (r *Report) shorterSequences() []string {
	p := r.problem
	if !p.Config.Train.Generates() {
		if length := p.LongestSequence(); length > 0 {
			return r.limitLength(length)
		}
		return nil
	}
	// A completion must fit beside the longest prompt, and its length also sets the size of a KV cache.
	g := &p.Config.Train.GRPO
	for configured := g.MaxCompletionLength; ; g.MaxCompletionLength /= 2 {
		if length := p.LongestSequence(); length >= longestPrompt(p.Config, p.Volume().Prompts.LongestTokens)+g.MaxCompletionLength {
			set := []string{fmt.Sprint("data.sequence_length=", length)}
			if g.MaxCompletionLength < configured {
				set = append(set, fmt.Sprint("train.grpo.max_completion_length=", g.MaxCompletionLength))
			}
			return set
		}
		if g.MaxCompletionLength/2 < minCompletionLength {
			return nil
		}
	}
}

// limitLength returns the assignments that keep stored sequences within length.
func (r *Report) limitLength(length int) (set []string) {
	d := r.written.Data
	if d.SequenceLength > length || d.MaxSequenceLength <= length {
		set = append(set, fmt.Sprint("data.sequence_length=", length))
	}
	if d.MaxSequenceLength > length {
		set = append(set, fmt.Sprint("data.max_sequence_length=", length))
	}
	return set
}

// longestPrompt returns the room that a GRPO run keeps for a prompt, given the longest in its data.
func longestPrompt(cfg config.Config, inData int) int {
	return cmp.Or(cfg.Train.GRPO.MaxPromptLength, inData)
}
