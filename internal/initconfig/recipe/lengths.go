package recipe

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// lengthLimit is what a recipe does with long rows.
type lengthLimit struct {
	key     string
	tokens  int    // of an example, of a pair's longer side, or of GRPO's prompt; 0 for no limit
	longest int    // of all rows, if a script has counted it
	drops   bool   // longer rows are left out
	cuts    string // otherwise, what the trainer does with them; "" if it cuts their end, as gofsdp does
	packs   bool   // a batch counts sequences of this many tokens
}

const (
	lengthKey  = "data.sequence_length"
	lengthUnit = 16
)

func (r *Recipe) carryLimit(limit lengthLimit) {
	r.job.limit = limit
	if limit.drops {
		r.carry("data.long_rows", "drop", limit.key)
	} else {
		r.set("data.long_rows", "truncate", "leaves out no row, as in "+r.trainer.Name)
	}
}

// FitExamples adds the sequence length to Settings, for supervised examples or pairs that were read without a limit.
// sampled says that other rows may be longer.
func (j *Job) FitExamples(d *data.Data, sampled bool) {
	r, limit := j.recipe, j.limit
	lengths := slices.AppendSeq(slices.Collect(d.Train.Lengths()), d.HeldOut.Lengths())
	most, longest := r.model.Config.MaxPositions, int(slices.Max(append(lengths, 0)))
	if limit.longest > 0 {
		longest, sampled = limit.longest, false
	} else if sampled {
		longest = cmp.Or(2*limit.tokens, 2*longest)
	}
	tokens := min(cmp.Or(limit.tokens, most), most)
	long := 0
	if d.Train.HasPairs() {
		long = longPairs(d.Train, tokens) + longPairs(d.HeldOut, tokens)
		tokens = min(2*tokens, most)
		if long > 0 {
			r.differs(limit.key, "%s of %d exceed it on one side, which %s %s; here a pair has %d tokens for its prompt and both answers",
				text.Count(long, "pair"), len(lengths), r.trainer.Name, limit.action(), min(tokens, divideUp(longest, lengthUnit)*lengthUnit))
		}
	} else if d.Train.IsPlainText() && r.result == nil {
		j.noteLongTexts(d.TextLengths(), tokens)
	} else if d.Train.HasExamples() {
		long = countAbove(lengths, tokens)
		if limit.cuts != "" && long > 0 {
			r.differs(limit.key, "%s of %d exceed it and lose their end, or the start of a prompt that leaves no room, whereas %s %s",
				text.Count(long, "row"), len(lengths), r.trainer.Name, limit.cuts)
		}
	}
	switch fitting := divideUp(longest, lengthUnit) * lengthUnit; {
	case limit.longest > 0 && !limit.packs:
		r.set(lengthKey, min(fitting, most), "holds the longest of the script's rows")
	case fitting < tokens && !limit.packs && limit.tokens > 0:
		r.set(lengthKey, fitting, fmt.Sprintf("holds the longest row, and is faster than the recipe's %s of %d", limit.key, limit.tokens))
	case fitting < tokens && !limit.packs:
		if sampled {
			r.differs(limit.key, "rows have at most %d tokens, twice the longest of a sample; --set %s allows more", fitting, lengthKey)
		}
		r.set(lengthKey, fitting, "holds the longest row; the recipe has no "+limit.key)
	case d.Train.HasPairs():
		r.set(lengthKey, tokens, "twice "+limit.key+", since it holds both answers")
	default:
		r.carry(lengthKey, tokens, limit.key)
	}
}

// noteLongTexts names the rows of plain text that the trainer truncates. gofsdp continues them in further sequences.
func (j *Job) noteLongTexts(lengths []int64, limit int) {
	long := countAbove(lengths, limit)
	if long == 0 || j.value("data.whole_rows") != "true" { // without that, the trainer splits a stream of text too
		return
	}
	var all, kept int64
	for _, length := range lengths {
		all, kept = all+length, kept+min(length, int64(limit))
	}
	r := j.recipe
	r.differs(j.limit.key, "%s of %d exceed it and continue in further sequences, whereas %s cuts their end; "+
		"so an epoch has %.1f times the tokens", text.Count(long, "row"), len(lengths), r.trainer.Name, float64(all)/float64(kept))
}

func (l lengthLimit) action() string {
	if l.drops {
		return "leaves out"
	}
	return "cuts"
}

func countAbove(lengths []int64, limit int) (n int) {
	for _, length := range lengths {
		if length > int64(limit) {
			n++
		}
	}
	return n
}

// longPairs counts the pairs whose prompt and longer answer exceed a limit.
func longPairs(set *pack.Dataset, limit int) (n int) {
	const lineBreak = 1 // after the end token, which the trainers count
	for _, e := range set.Entries() {
		chosen, rejected := e.Branch-e.First, e.Tokens-e.Branch-1 // the prompt's last token is stored again before the rejected answer
		if e.First+max(chosen, rejected)+lineBreak > int64(limit) {
			n++
		}
	}
	return n
}

// FitPrompts adds the sequence length to Settings, for GRPO's prompts of these lengths. group is the room that
// completions should have beside a prompt.
func (j *Job) FitPrompts(lengths []int64, group int, sampled bool) {
	r, limit := j.recipe, j.limit
	completion := int(j.number("train.grpo.max_completion_length"))
	longest, long := int(slices.Max(lengths)), 0
	if limit.tokens > 0 {
		long = countAbove(lengths, limit.tokens)
	}
	if limit.drops && limit.tokens > 0 && (long > 0 || sampled) {
		r.set(lengthKey, limit.tokens+completion, limit.key+" and a completion, so that the same prompts are left out")
		return
	}
	if long > 0 {
		r.differs(limit.key, "%s of %d exceed it and are kept whole, whereas %s %s",
			text.Count(long, "prompt"), len(lengths), r.trainer.Name, limit.cuts)
	}
	if sampled {
		longest = max(longest+longest/4, limit.tokens)
	}
	length := min(divideUp(longest+group, lengthUnit)*lengthUnit, r.model.Config.MaxPositions)
	r.set(lengthKey, length, fmt.Sprintf("holds the longest prompt (%d tokens) and the completions that share it", longest))
}

// noteLineBreak names the token that transformers' trainers also train.
func (r *Recipe) noteLineBreak() {
	if !r.is(trainerkeys.GRPO) && r.job.value("data.loss") != "all" {
		r.differs("", "the line break after a reply's end token is not trained, so the loss has one token fewer per reply")
	}
}
