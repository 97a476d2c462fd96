package task

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/progress"
	"github.com/gofsdp/gofsdp/record"
)

const (
	wrongSamples = 5
	logInterval  = 15 * time.Second
)

var errNotFinite = exit.WithCause(errors.New("the model's output is not finite: its weights contain NaN or overflow"), exit.CauseNotFinite)

// Outcome is which examples one model answered correctly.
type Outcome struct {
	correct []bool
	wrong   []record.WrongAnswer
	advice  []string
	// replies are whole, and answers are what was compared. Both are empty for the
	// examples of other ranks, and nil after DecodeOutcome.
	replies, answers []reply
}

// Evaluate runs the model on all examples. It is collective; if ctx ends on any
// rank, all return a context error. log receives occasional progress lines. With
// advise, it looks for a setting that explains most wrong answers, which may generate more.
func (t *Task) Evaluate(ctx context.Context, e *fsdp.Engine, advise bool, log func(string, ...any)) (*Outcome, error) {
	g := &group{Engine: e, log: log, lastLog: time.Now()}
	hash := float64(binary.LittleEndian.Uint32(t.Fingerprint()))
	if g.any(g.broadcast(0, hash) != hash) {
		g.fail(errors.New("the task's examples differ between ranks; put the same file on every node"))
	}
	var replies, answers []reply
	if t.MultipleChoice() {
		answers = t.choose(ctx, g)
		replies = answers
	} else {
		replies = t.generate(ctx, g, t.examples, t.format)
		answers = slices.Clone(replies)
		for i := range answers {
			answers[i].text = t.format.answer(answers[i].text)
		}
	}

	o := &Outcome{correct: make([]bool, len(answers)), replies: replies, answers: answers}
	var wrong []int
	for i, a := range answers {
		if o.correct[i] = g.any(a.owner == e.Plan.Rank && a.text == t.examples[i].Answer); !o.correct[i] {
			wrong = append(wrong, i)
		}
	}
	o.wrong = make([]record.WrongAnswer, min(len(wrong), wrongSamples))
	for k := range o.wrong {
		i := wrong[k*len(wrong)/len(o.wrong)] // spread over the file
		x := t.examples[i]
		o.wrong[k] = record.WrongAnswer{
			Where: x.Where, Prompt: abbreviate(x.Prompt), Expected: abbreviate(x.Answer),
			Got: g.broadcastText(answers[i].owner, abbreviate(answers[i].text)),
		}
	}
	if advise && !t.MultipleChoice() {
		o.advice = t.advise(ctx, g, answers, wrong)
	}
	if g.err != nil {
		return nil, g.err
	}
	return o, nil
}

// group exchanges small values between ranks with the engine's scalar all-reduce,
// whose cost is negligible beside a forward pass. The first error sticks, and
// later exchanges return zero.
type group struct {
	*fsdp.Engine
	err     error
	log     func(string, ...any)
	lastLog time.Time
}

func (g *group) fail(err error) { g.err = cmp.Or(g.err, err) }

func (g *group) sum(x float64) (total float64) {
	if g.err == nil {
		total, g.err = g.Total(x)
	}
	return total
}

// any reports whether the condition holds on some rank.
func (g *group) any(condition bool) bool {
	if condition {
		return g.sum(1) > 0
	}
	return g.sum(0) > 0
}

func (g *group) broadcast(root int, x float64) float64 {
	if g.Plan.Rank != root {
		x = 0
	}
	return g.sum(x)
}

func (g *group) broadcastText(root int, text string) string {
	out := make([]byte, int(g.broadcast(root, float64(len(text)))))
	copy(out, text)
	for i, b := range out {
		out[i] = byte(g.broadcast(root, float64(b)))
	}
	return string(out)
}

// proceed reports progress and returns whether all ranks go on.
func (g *group) proceed(ctx context.Context, done, total int) bool {
	progress.Tick(ctx)
	if time.Since(g.lastLog) >= logInterval {
		g.log("task: %d%% evaluated", 100*done/total)
		g.lastLog = time.Now()
	}
	if g.any(ctx.Err() != nil) {
		g.fail(cmp.Or(ctx.Err(), context.Canceled))
	}
	return g.err == nil
}
