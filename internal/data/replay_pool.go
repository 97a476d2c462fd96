package data

import (
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

type replayCandidate struct {
	pack.ReplayPrompt
	question content
}

// replayPool selects the prompts of replay. It leaves out those of the training, held-out and task rows,
// whose answers the base's replies would contradict. The zero value has no prompts.
type replayPool struct {
	candidates []replayCandidate // those of data.replay_prompts, and then the built-in ones
	own        int               // from data.replay_prompts
	byWords    map[uint64][]int  // indexes of candidates
	matches    bitset.Set        // the candidates that a row has too
}

func newReplayPool(candidates []replayCandidate, own int) replayPool {
	p := replayPool{candidates: candidates, own: own, byWords: map[uint64][]int{}}
	for i, c := range candidates {
		p.byWords[c.question.words] = append(p.byWords[c.question.words], i)
	}
	return p
}

// match marks the candidates that are the same as question, by the rule of content.
func (p *replayPool) match(question content) {
	for _, i := range p.byWords[question.words] {
		if system := p.candidates[i].question.system; system == 0 || question.system == 0 || system == question.system {
			p.matches.Add(i)
		}
	}
}

// replayAudit matches the candidates of a pool with the rows and the task.
type replayAudit struct {
	*replayPool
	task taskIndex
}

func (a replayAudit) add(d placed) {
	if len(a.candidates) == 0 || d.Kind == rowdecode.PlainText {
		return
	}
	for t := range d.turns {
		a.match(t.question())
	}
}

func (a replayAudit) finish(r *scanResult) {
	for _, c := range a.task.contents() {
		a.match(c)
	}
	r.ReplayMatches = a.matches
}

// choose returns the prompts in the order in which replay takes them. It follows the matching of all rows.
func (p *replayPool) choose(s Settings, log func(string, ...any)) (prompts []pack.ReplayPrompt, _ error) {
	if len(p.candidates) == 0 {
		return nil, nil
	} else if len(s.ReplayKeys) > 0 {
		return p.chooseSaved(s.ReplayKeys, log)
	}
	matches := 0
	for i, c := range p.candidates {
		if 0 < p.own && p.own <= i && len(prompts) >= pack.MinReplayPrompts {
			break
		}
		if p.matches.Has(i) {
			matches++
		} else {
			prompts = append(prompts, c.ReplayPrompt)
		}
	}
	if len(prompts) == 0 {
		return nil, errors.New("data.replay: the data or the task has all of its prompts; name other ones in data.replay_prompts")
	}
	if matches > 0 {
		log("warning: replay leaves out %s that the data or the task has too, because the base's replies would contradict their answers",
			text.Count(matches, "prompt"))
	}
	if n := p.usableOwn(); p.own > 0 && n < pack.MinReplayPrompts {
		log("warning: data.replay_prompts has %s for replay, so built-in English ones make up the minimum of %d",
			text.Count(n, "distinct prompt"), pack.MinReplayPrompts)
	}
	return prompts, nil
}

// usableOwn counts the prompts of data.replay_prompts that no row has.
func (p *replayPool) usableOwn() (n int) {
	for i := range p.own {
		if !p.matches.Has(i) {
			n++
		}
	}
	return n
}

// chooseSaved returns the prompts to which a checkpoint has replies. It keeps matches, so that the batches stay the same.
func (p *replayPool) chooseSaved(keys []string, log func(string, ...any)) (prompts []pack.ReplayPrompt, _ error) {
	matches := 0
	hasOwn := false
	for i, c := range p.candidates {
		if !slices.Contains(keys, c.Key) {
			continue
		}
		prompts = append(prompts, c.ReplayPrompt)
		hasOwn = hasOwn || i < p.own
		if p.matches.Has(i) {
			matches++
		}
	}
	if len(prompts) < min(len(keys), pack.MinReplayPrompts) || !hasOwn && p.usableOwn() > 0 {
		return nil, fmt.Errorf("data.replay_prompts: the checkpoint has the base's replies to %s, and a resumed run cannot add any; "+
			"restore its prompts and chat template, start a new run, or set data.replay to 0 and list it in run.checkpoint.allow_changes",
			text.Count(len(keys), "other prompt"))
	}
	if matches > 0 {
		log("warning: the checkpoint replays %s that the data or the task has too, which may contradict their answers; a new run leaves those out",
			text.Count(matches, "prompt"))
	}
	return prompts, nil
}
