package endpoint

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/training/imagefeed"
	"github.com/gofsdp/gofsdp/internal/training/reward"
	"github.com/gofsdp/gofsdp/internal/training/score"
	"github.com/gofsdp/gofsdp/internal/training/toolchat"
)

var (
	errEnded        = errors.New("the episode has ended")
	errTooManyCalls = errors.New("the episode has made all the calls that train.grpo.max_episode_calls allows; end it sooner, or raise that key")
)

// Options describe an episode.
type Options struct {
	Prompt    *data.Prompt
	Seed      uint64 // of sampling
	GroupSeed uint64 // of the function's task

	MaxCalls, MaxPromptTokens, MaxTokens int
	Images                               *imagefeed.Observations // may be nil
}

// Session is the state of one episode's key.
type Session struct {
	Options
	Index int // in the list that Server.Play was given

	server  *Server
	key     string
	ended   chan struct{}
	pending atomic.Int32 // calls that await their responses
	calls   atomic.Int32 // that were accepted

	mu      sync.Mutex
	images  *imagefeed.EpisodeImages
	seeds   map[uint64]bool // of the calls that have not been dropped
	refusal error           // the last
}

func (s *Server) open(index int, o Options) *Session {
	session := &Session{
		Options: o, Index: index, server: s, key: rand.Text(), ended: make(chan struct{}),
		images: o.Images.ForEpisode(o.Prompt.Images), seeds: map[uint64]bool{},
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sessions[sha256.Sum256([]byte(session.key))] = session
	return session
}

// End revokes the key and refuses the pending calls. It may be repeated.
func (s *Session) End() {
	s.server.mu.Lock()
	delete(s.server.sessions, sha256.Sum256([]byte(s.key)))
	s.server.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.HasEnded() {
		close(s.ended)
	}
}

// HasEnded reports whether End was called.
func (s *Session) HasEnded() bool {
	select {
	case <-s.ended:
		return true
	default:
		return false
	}
}

// Activity implements reward.Client.
func (s *Session) Activity() reward.Activity {
	return reward.Activity{Calls: int(s.calls.Load()), Pending: s.pending.Load() > 0, Stopped: s.HasEnded()}
}

// Call is an accepted request.
type Call struct {
	Session   *Session
	Number    int            // in the order of the episode's requests
	Chat      *toolchat.Chat // has the prompt's tokens, and the reply after Answer
	Seed      uint64
	MaxTokens int

	request  request
	client   context.Context // ends if the client disconnects
	response chan []byte
	answered atomic.Bool
}

// newCall derives the seed from the episode, the request and the number of earlier equal ones, but not from timing.
func (s *Session) newCall(client context.Context, r request) (*Call, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.HasEnded() {
		return nil, errEnded
	} else if int(s.calls.Load()) == s.MaxCalls {
		return nil, errTooManyCalls
	}
	opened, err := toolchat.OpenRequest(s.Prompt.Question, s.server.tok, r.chat, r.images, s.images, s.MaxPromptTokens)
	if err != nil {
		s.refusal = err
		return nil, err
	}
	h := sha256.New()
	fmt.Fprintln(h, s.Seed, r.seed, opened.Question.Prompt, r.images)
	seed := binary.LittleEndian.Uint64(h.Sum(nil))
	for s.seeds[seed] {
		h.Write([]byte{0})
		seed = binary.LittleEndian.Uint64(h.Sum(nil))
	}
	s.seeds[seed] = true
	s.pending.Add(1)
	return &Call{
		Session: s, Number: int(s.calls.Add(1)), Chat: opened, Seed: seed, MaxTokens: min(cmp.Or(r.maxTokens, s.MaxTokens), s.MaxTokens),
		request: r, client: client, response: make(chan []byte, 1),
	}, nil
}

// release ends a call. The retry of a dropped one gets its seed.
func (s *Session) release(c *Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending.Add(-1)
	if !c.answered.Load() {
		delete(s.seeds, c.Seed)
	}
}

// ID returns that of the call's response.
func (c *Call) ID() string { return fmt.Sprintf("chatcmpl-%016x", c.Seed) }

// IsDropped reports whether the client no longer waits for the reply.
func (c *Call) IsDropped() bool { return c.client.Err() != nil || c.Session.HasEnded() }

// HasStopString reports whether the last token of a reply completes one of the request's stop strings.
func (c *Call) HasStopString(reply []int32) bool {
	return slices.ContainsFunc(c.request.stops, func(stop string) bool {
		return strings.Contains(toolchat.VisibleText(c.Session.server.tok, reply[max(len(reply)-len(stop), 0):]), stop)
	})
}

// Answer sends a reply, given without its stop token. tokens counts that too.
func (c *Call) Answer(reply []int32, tokens int, isCutOff bool) {
	content := toolchat.VisibleText(c.Session.server.tok, reply)
	end := len(content)
	for _, stop := range c.request.stops {
		if i := strings.Index(content, stop); i >= 0 {
			end = min(end, i)
		}
	}
	turn := c.Chat.AddReply(content[:end], !c.request.noCalls)
	choice := object{"index": 0, "finish_reason": "stop"}
	if isCutOff {
		choice["finish_reason"] = "length"
	} else if turn.Calls != nil {
		choice["finish_reason"] = "tool_calls"
	}
	kind, field := "chat.completion", "message"
	if c.request.stream {
		kind, field = "chat.completion.chunk", "delta"
	}
	choice[field] = c.message(turn)
	prompt := len(c.Chat.Question.PromptIDs)
	body, _ := json.Marshal(object{
		"id": c.ID(), "object": kind, "created": 0, "model": reward.ModelName, "choices": []object{choice},
		"usage": object{"prompt_tokens": prompt, "completion_tokens": tokens, "total_tokens": prompt + tokens},
	})
	c.answered.Store(true)
	c.response <- body
}

func (c *Call) message(turn score.Turn) object {
	m := object{"role": "assistant", "content": turn.Content}
	if turn.Reasoning != "" {
		m["reasoning_content"] = turn.Reasoning
	}
	var calls []object
	for i, call := range turn.Calls {
		item := object{"id": fmt.Sprintf("call_%016x_%d", c.Seed, i), "type": "function", "function": object{"name": call.Name, "arguments": call.Arguments}}
		if c.request.stream {
			item["index"] = i
		}
		calls = append(calls, item)
	}
	if calls != nil {
		m["tool_calls"] = calls
	}
	return m
}
