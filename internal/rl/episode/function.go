package episode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/endpoint"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/toolchat"
)

// This file runs the episodes of the user's function, whose calls arrive at the endpoint.

func (r *Runner) sessionOptions(starts []Start) (options []endpoint.Options) {
	for _, s := range starts {
		options = append(options, endpoint.Options{
			Prompt: s.Prompt, Seed: s.Seed, GroupSeed: s.ResetSeed,
			MaxCalls: r.MaxCalls, MaxPromptTokens: r.MaxPromptTokens, MaxTokens: max(s.MaxTokens, 1), Images: r.Images,
			SeparateReasoning: r.SeparateReasoning,
		})
	}
	return options
}

// beginFunction gives the episodes the prompts of their first requests, and then ends them.
func (r *Runner) beginFunction(ctx context.Context, starts []Start, episodes []Episode) error {
	first, err := r.Endpoint.FirstRequests(ctx, r.Tools, r.sessionOptions(starts))
	if err != nil {
		return err
	}
	for i, request := range first {
		episodes[i].Failure = r.Tools.Failure(i)
		if request != nil {
			episodes[i].Chat = request
			episodes[i].PromptIDs = request.Question.PromptIDs
		}
	}
	return nil
}

// runFunction is Run for an episode function.
func (r *Runner) runFunction(ctx context.Context, g decode.Generator, starts []Start) ([]Episode, error) {
	running, stop := context.WithCancel(ctx)
	defer stop()
	s := r.startFunction(running, stop, g, r.Tools, starts)
	began := time.Now()
	err := g.Serve(running, s)
	r.Totals.Add(reward.Logged{IdleMetric: {Sum: s.idle.Seconds(), Count: time.Since(began).Seconds()}})
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
		stop()
		_ = s.round.Stop() // err is the cause
		return nil, err
	}
	wasCut := !s.Finished()
	episodes := make([]Episode, len(starts))
	// A failure looks like a cancellation until the ranks have exchanged their states.
	failure := Await(ctx, g.Engine, func(ctx context.Context) error {
		defer context.AfterFunc(ctx, stop)()
		err := s.round.Stop()
		for i := 0; i < len(starts) && err == nil; i++ {
			episodes[i], err = r.assemble(i, starts[i], s.played[i])
			if wasCut {
				episodes[i].Finish = ""
			}
		}
		return err
	})
	if err := cmp.Or(failure, err); err != nil {
		return episodes, err
	}
	return episodes, r.exchangeReports(g.Engine, len(starts))
}

// startFunction starts the episodes of f, and returns the source of their calls. stop ends ctx.
func (r *Runner) startFunction(
	ctx context.Context, stop context.CancelFunc, g decode.Generator, f endpoint.Function, starts []Start,
) *callServer {
	return &callServer{
		endpoint: r.Endpoint, isStop: g.IsStop, stop: stop, played: make([]played, len(starts)),
		slots: slotTable{slots: make([]slot, g.Engine.Plan.Decoding.Seqs)},
		round: r.Endpoint.Play(ctx, f, r.sessionOptions(starts)),
	}
}

// IdleMetric is the share of a rollout's time in which no rank had a sequence to decode.
const IdleMetric = "episodes/idle_share_of_time"

// exchangeReports counts the refusals of this rank's episodes, and has rank 0 give the new warnings of all ranks. It is collective.
func (r *Runner) exchangeReports(e *fsdp.Engine, episodes int) error {
	own := r.Endpoint.TakeReport()
	for _, reason := range endpoint.Reasons {
		r.Totals.Add(reward.Logged{endpoint.RefusalMetric(reason): {Sum: float64(own.Refusals[reason]), Count: float64(episodes)}})
	}
	byRank, err := AllGather(e, []endpoint.Report{own})
	if err != nil {
		return fmt.Errorf("exchanging the endpoints' reports: %w", err)
	}
	warnings := r.Endpoint.AddReports(slices.Concat(byRank...)...)
	if e.Plan.Rank == 0 {
		r.warn(warnings)
	}
	return nil
}

// WarnOfTrial gives the warnings about the episodes of Begin, which would otherwise follow the first Run. Only rank 0 may call it.
func (r *Runner) WarnOfTrial() {
	if r.Endpoint != nil {
		r.warn(r.Endpoint.AddReports(r.Endpoint.TakeReport()))
	}
}

func (r *Runner) warn(warnings []string) {
	for _, warning := range warnings {
		if r.Warn != nil {
			r.Warn("warning: %s", warning)
		}
	}
}

// played is what an episode's answered calls have left.
type played struct {
	calls    []answeredCall
	branches []*toolchat.Chat // those that no later call continues
	last     *toolchat.Chat   // of the call that arrived last
}

type answeredCall struct {
	*decode.Call
	number int
	id     string
}

func (p *played) add(c *endpoint.Call, generated *decode.Call) {
	at, _ := slices.BinarySearchFunc(p.calls, c.Number, func(a answeredCall, number int) int { return a.number - number })
	if at == len(p.calls) {
		p.last = c.Chat
	}
	p.calls = slices.Insert(p.calls, at, answeredCall{generated, c.Number, c.ID()})
	p.branches = append(slices.DeleteFunc(p.branches, c.Chat.Continues), c.Chat)
}

func (r *Runner) assemble(index int, start Start, p played) (Episode, error) {
	e := Single(start.Prompt, decode.Reply{})
	var calls []*decode.Call
	for _, c := range p.calls {
		calls = append(calls, c.Call)
	}
	e.SetCalls(calls)
	e.Failure = r.Tools.Failure(index)
	e.Chat = p.last
	e.Chats = p.branches
	if e.Finish == decode.Length || e.Finish == decode.Context {
		e.Limit = TokenLimit
	}
	for id, score := range r.Tools.CallScores(index) {
		i := slices.IndexFunc(p.calls, func(c answeredCall) bool { return c.id == id })
		if i < 0 {
			return e, fmt.Errorf(`%s: model.score got %.60q, which is not the "id" of one of this episode's responses`, start.Prompt.Where, id)
		}
		e.ModelCalls[i].Score = &score
	}
	if r.OnMessage != nil && e.Chat != nil {
		r.OnMessage(&e)
	}
	return e, nil
}

// callServer is the decode.Calls of runFunction.
type callServer struct {
	endpoint *endpoint.Server
	round    *endpoint.Round
	isStop   func(id int32) bool
	stop     context.CancelFunc // ends generation on all ranks

	slots   slotTable
	waiting []*endpoint.Call
	played  []played // by episode
	idle    time.Duration
}

func (s *callServer) Next() *decode.Call {
	s.waiting = slices.DeleteFunc(append(s.waiting, s.endpoint.Take()...), (*endpoint.Call).IsDropped)
	i, slot := s.slots.assign(s.waiting)
	if i < 0 {
		return nil
	}
	c := s.waiting[i]
	s.waiting = slices.Delete(s.waiting, i, i+1)
	prompt := c.Chat.Question.PromptIDs
	// A template may print the generation prompt otherwise once a reply follows, so only whole messages are stable.
	stable := len(prompt) - 1
	for stable > 0 && !s.isStop(prompt[stable-1]) {
		stable--
	}
	return &decode.Call{Prompt: prompt, MaxTokens: c.MaxTokens, Seed: c.Seed, Slot: slot, Stable: stable}
}

func (s *callServer) IsComplete(generated *decode.Call) bool {
	c := s.slots.slots[generated.Slot].call
	return c.IsDropped() || c.HasStopString(generated.Reply.IDs)
}

func (s *callServer) End(generated *decode.Call) {
	if c, r := s.slots.release(generated.Slot), generated.Reply; !c.IsDropped() {
		c.Answer(r.Content(), len(r.IDs), r.Finish == decode.Length || r.Finish == decode.Context)
		s.played[c.Session.Index].add(c, generated)
	}
}

func (s *callServer) Episode(slot int) (number int, continues bool) {
	owner := s.slots.slots[slot].owner
	if owner == nil {
		return 0, false
	}
	return owner.Index, !owner.HasEnded()
}

func (s *callServer) Finished() bool {
	finished, err := s.round.Finished()
	if err != nil {
		s.stop()
	}
	return finished
}

func (s *callServer) Idle() {
	began := time.Now()
	s.endpoint.Wait(idleInterval)
	s.idle += time.Since(began)
}
