package data

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/promptfile"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// Prompt is a row that the model completes during training. Its Answer may be empty.
type Prompt struct {
	Question
	// Input is the prompt as TRL gives it to a reward function: a JSON string, or a list of messages.
	// Text in the column "prompt" stays a string even if it is rendered as a chat.
	Input string
	// Expected is the part of Answer that the reward "answer" compares. Checking a run with that reward sets it.
	Expected string
}

// Prompts are the rows of data that was opened with Settings.ForPrompts. No prompt is in both splits,
// except with an environment, where each row counts as a prompt of its own.
//
// The prompts' texts and tokens are mapped from the token cache, so PromptIDs is read-only. They stay
// valid after Data.Close.
type Prompts struct {
	Train   []*Prompt // in file order, with the copies of a repeated source; never empty
	HeldOut []*Prompt // distinct and shuffled, so that the first few are a fair sample
	Longest int       // tokens of the longest prompt in either split

	lostClasses []string // see outcome

	seed     uint64
	variant  uint64      // see Data.Reorder
	cacheKey [32]byte    // of the prompt file; zero if that is not in the cache
	order    *epochOrder // nil unless Open made the prompts
}

// epochOrder holds the order of the epoch that was used last.
type epochOrder struct {
	sync.Mutex
	epoch   int
	indices []int32
}

// Step returns the n training prompts of a step, counted from 0. Steps run through the epochs, each
// of which has its own order, so the result depends only on the seed and the arguments.
func (p *Prompts) Step(step, n int) []*Prompt {
	batch := make([]*Prompt, 0, n)
	for len(batch) < n {
		at := step*n + len(batch)
		rest := p.orderOf(at / len(p.Train))[at%len(p.Train):]
		for _, i := range rest[:min(len(rest), n-len(batch))] {
			batch = append(batch, p.Train[i])
		}
	}
	return batch
}

// Columns returns the sorted names of the columns that any row has.
func (p *Prompts) Columns() []string {
	names := map[string]bool{}
	for _, q := range slices.Concat(p.Train, p.HeldOut) {
		promptfile.Touch(q.Row)
		for name := range gjson.Parse(q.Row).ForEach {
			if !names[name.Str] {
				names[strings.Clone(name.Str)] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// orderOf returns the indices into Train in the order of an epoch. The caller must not change them.
func (p *Prompts) orderOf(epoch int) []int32 {
	o := p.order
	if o == nil {
		return p.shuffle(epoch)
	}
	o.Lock()
	defer o.Unlock()
	if o.epoch != epoch || len(o.indices) != len(p.Train) {
		o.epoch = epoch
		o.indices = p.shuffle(epoch)
	}
	return o.indices
}

func (p *Prompts) shuffle(epoch int) []int32 {
	return splitmix.Shuffled(splitmix.Identity(len(p.Train)), splitmix.Vary(p.seed, p.variant), splitmix.Documents, uint64(epoch))
}

// Reorder gives the training examples or prompts another order, unless seed is 0. The split, the number of
// steps and the fingerprint stay. It must precede any reading.
func (d *Data) Reorder(seed uint64) {
	d.Train.Reorder(seed)
	if p := d.Prompts; p != nil {
		p.variant, p.order = seed, &epochOrder{}
	}
}

// describeSplit lets a process that opens an index check that it has split the rows in the same way.
func (p *Prompts) describeSplit() string {
	return fmt.Sprintf("%d training and %d held-out prompts with seed %d", len(p.Train), len(p.HeldOut), p.seed)
}

// inspect writes the line about all rows, the size of each split, and the first n training prompts.
func (p *Prompts) inspect(w io.Writer, n int, rows string, images *ImageTable) error {
	report := rows + fmt.Sprintf("training: %s\nheld out: %s\n", describePrompts(p.Train), describePrompts(p.HeldOut)) + images.describe()
	distinct := slices.Compact(slices.Clone(p.Train))
	for _, q := range distinct[:min(n, len(distinct))] {
		report += fmt.Sprintf("\n%s, %s:\n  prompt  %q\n", q.Where, text.Count(len(q.PromptIDs), "token"), q.Prompt)
		for _, image := range q.Images {
			report += fmt.Sprintf("  %s   %s\n", image.Kind(), image.Describe())
		}
		if answer := q.Answer + q.ToolCalls; answer != "" {
			report += fmt.Sprintf("  answer  %q\n", answer)
		}
		if q.Expected != "" && q.Expected != q.Answer+q.ToolCalls {
			report += fmt.Sprintf("  scored as %q\n", q.Expected)
		}
	}
	_, err := io.WriteString(w, text.Safef("%s", report))
	return err
}

func describePrompts(prompts []*Prompt) string {
	if len(prompts) == 0 {
		return "none"
	}
	tokens, longest, answered := 0, 0, 0
	for _, q := range prompts {
		promptfile.Touch(q.Row)
		tokens += len(q.PromptIDs)
		longest = max(longest, len(q.PromptIDs))
		if q.HasAnswer() {
			answered++
		}
	}
	return fmt.Sprintf("%s, %d with an answer; mean length %.1f tokens, max %d",
		text.Count(len(prompts), "prompt"), answered, float64(tokens)/float64(len(prompts)), longest)
}
