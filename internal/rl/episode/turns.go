package episode

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

const (
	// idleInterval is the longest that an idle rank delays the pass of another, whose results have arrived.
	idleInterval = 5 * time.Millisecond
	// maxTokenBytes bounds the text of a token. A result of more than that per free token is not even transferred.
	maxTokenBytes = 256
	// callStream separates the seeds of calls from the draws of sampling.
	callStream = 0x746f6f6c
)

// turns is the decode.Turns of Runner.generate. Only the calls themselves run on other goroutines.
type turns struct {
	*Runner
	ctx       context.Context
	stop      context.CancelFunc // ends ctx, and so generation on all ranks
	generator *decode.Generator
	requests  []decode.Request
	episodes  []Episode

	iterations []int          // by episode
	parsed     []int          // by episode: the end of the last turn that its Chat has
	pending    []chan outcome // by episode; nil unless its calls are running
	arrived    chan struct{}  // wakes Idle
	calls      sync.WaitGroup
	failure    error // the first
}

// outcome is the result of the calls of one turn.
type outcome struct {
	results []reward.Result
	err     error
}

func newTurns(
	ctx context.Context, stop context.CancelFunc, r *Runner, g *decode.Generator, requests []decode.Request, episodes []Episode,
) *turns {
	return &turns{
		Runner: r, ctx: ctx, stop: stop, generator: g, requests: requests, episodes: episodes,
		iterations: make([]int, len(episodes)), parsed: make([]int, len(episodes)),
		pending: make([]chan outcome, len(episodes)), arrived: make(chan struct{}, 1),
	}
}

func (t *turns) Idle() {
	select {
	case <-t.arrived:
	case <-time.After(idleInterval):
	}
}

func (t *turns) Resume(i int, r *decode.Reply) (wait bool) {
	if t.pending[i] == nil {
		return t.startCalls(i, r)
	}
	select {
	case o := <-t.pending[i]:
		t.pending[i] = nil
		if o.err == nil {
			o.err = t.appendResults(i, r, o.results)
		}
		if o.err != nil && t.ctx.Err() == nil {
			t.failure = fmt.Errorf("%s: %w", t.episodes[i].Prompt.Where, o.err)
			t.stop()
		}
		return false
	default:
		return true
	}
}

func (t *turns) reportMessage(e *Episode) {
	if t.OnMessage != nil {
		t.OnMessage(e)
	}
}

// room returns the tokens that episode i can still take.
func (t *turns) room(i int, r *decode.Reply) int {
	return t.generator.MaxLength(t.requests[i]) - len(r.IDs)
}

// startCalls parses the turn that has ended, and reports whether it has calls that now run. As in TRL,
// the complete calls of a turn that was cut off run too, although their results cannot fit.
func (t *turns) startCalls(i int, r *decode.Reply) bool {
	e := &t.episodes[i]
	calls, malformed := e.Chat.AddTurn(r.Content()[len(e.Masked):])
	t.reportMessage(e)
	e.Malformed = malformed && r.Finish == decode.Stop
	t.parsed[i] = len(r.IDs)
	if len(calls) == 0 {
		return false
	} else if t.iterations[i] == t.MaxIterations {
		e.Limit = IterationLimit
		return false
	}
	seed := device.Random(t.requests[i].Seed, callStream, uint64(t.iterations[i]))
	maxBytes := (t.room(i, r) + 1) * maxTokenBytes
	done := make(chan outcome, 1)
	t.iterations[i]++
	e.Calls, t.pending[i] = e.Calls+len(calls), done
	t.calls.Go(func() {
		results, err := t.Tools.Call(t.ctx, i, calls, seed, maxBytes)
		done <- outcome{results, err}
		select {
		case t.arrived <- struct{}{}:
		default:
		}
	})
	return true
}

// appendResults continues r with the results and the next turn's header, if they fit and the episode goes on.
func (t *turns) appendResults(i int, r *decode.Reply, results []reward.Result) error {
	e, fits := &t.episodes[i], r.Finish == decode.Stop
	var texts []string
	for _, result := range results {
		texts = append(texts, result.Content)
		fits = fits && !result.TooLong
		if result.Failed {
			e.Failures++
		}
	}
	if e.Done = results[0].Done; e.Done && fits {
		_, _, err := e.Chat.AddResults(texts, math.MaxInt) // for rewards and transcripts; no turn follows that would read their tokens
		t.reportMessage(e)
		return err
	} else if e.Done {
		return nil
	}
	var suffix []int32
	var err error
	if fits {
		suffix, fits, err = e.Chat.AddResults(texts, t.room(i, r))
	}
	if !fits || err != nil {
		e.Limit = ResultLimit
		return err
	}
	e.Masked = slices.Concat(e.Masked, make([]bool, len(r.IDs)-len(e.Masked)), slices.Repeat([]bool{true}, len(suffix)))
	r.Append(suffix)
	t.reportMessage(e)
	return nil
}

// addUnfinishedTurn gives episode i's Chat the turn that was being sampled when generation was ended early, if any.
func (t *turns) addUnfinishedTurn(i int, r decode.Reply) {
	if e := &t.episodes[i]; t.parsed[i] == 0 || len(r.IDs) > max(t.parsed[i], len(e.Masked)) {
		e.Chat.AddTurn(r.IDs[len(e.Masked):])
	}
}

// finish returns the failure, or waits for the calls that still run because generation was ended early.
func (t *turns) finish(ctx context.Context) error {
	defer context.AfterFunc(ctx, t.stop)()
	if t.failure == nil {
		t.calls.Wait()
	}
	return t.failure
}
