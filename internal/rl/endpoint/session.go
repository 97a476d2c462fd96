package endpoint

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/toolchat"
)

// Options describe an episode.
type Options struct {
	Prompt    *data.Prompt
	Seed      uint64 // of sampling
	GroupSeed uint64 // of the function's task

	MaxCalls, MaxPromptTokens, MaxTokens int
	SeparateReasoning                    bool                    // train.grpo.separate_reasoning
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
	calls   atomic.Int32 // that were accepted, with retries

	mu       sync.Mutex
	images   *imagefeed.EpisodeImages
	attempts []*attempt
	refusal  error // of the last request, or nil
}

func (s *Server) open(index int, o Options) *Session {
	session := &Session{
		Options: o, Index: index, server: s, key: rand.Text(), ended: make(chan struct{}),
		images: o.Images.ForEpisode(o.Prompt.Images),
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

// Answered implements reward.Client.
func (s *Session) Answered() (replies int, refusal error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.attempts {
		if a.isAnswered() {
			replies++
		}
	}
	return replies, s.refusal
}

func (s *Session) setRefusal(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !errors.Is(err, errEnded) {
		s.refusal = err
	}
}

// attempt is what a session remembers of a call.
type attempt struct {
	Seed uint64

	digest     [sha256.Size]byte // of the request
	client     context.Context   // ends if the client disconnects, or if a retry replaces the call
	cancel     context.CancelFunc
	answer     atomic.Pointer[[]byte]
	isReplaced atomic.Bool
}

func (a *attempt) isAnswered() bool { return a.answer.Load() != nil }

// isAbandoned reports whether the call will have no answer. It then counts for nothing.
func (a *attempt) isAbandoned() bool { return a.client.Err() != nil && !a.isAnswered() }

// predecessor returns the attempt that a retry of that request most likely repeats, or nil: an abandoned one,
// else the oldest that is still pending, else the last that was answered.
func (s *Session) predecessor(digest [sha256.Size]byte) *attempt {
	var pending, answered *attempt
	for _, a := range s.attempts {
		switch {
		case a.digest != digest || a.isReplaced.Load():
		case a.isAnswered():
			answered = a
		case a.isAbandoned():
			return a
		default:
			pending = cmp.Or(pending, a)
		}
	}
	return cmp.Or(pending, answered)
}

// maxAttempts is the mean number of requests that each of an episode's calls may take. It bounds a client's retries.
const maxAttempts = 8

// newCall accepts a request. A retry replaces its predecessor, or gets its answer, so that one reply is trained.
func (s *Session) newCall(client context.Context, r request) (*Call, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.HasEnded() {
		return nil, errEnded
	} else if int(s.calls.Load())/maxAttempts >= s.MaxCalls {
		return nil, errTooManyCalls
	}
	c := &Call{Session: s, attempt: &attempt{digest: r.digest}, request: r, response: make(chan []byte, 1)}
	if earlier := s.predecessor(r.digest); r.isRetry && earlier != nil {
		if c.isRepeated = earlier.isAnswered(); c.isRepeated {
			c.response <- *earlier.answer.Load()
		} else {
			earlier.isReplaced.Store(true)
			earlier.cancel()
		}
	}
	if !c.isRepeated {
		if err := s.prepare(c); err != nil {
			return nil, err
		}
		s.attempts = append(s.attempts, c.attempt)
	}
	c.client, c.cancel = context.WithCancel(client)
	c.Number = int(s.calls.Add(1))
	s.pending.Add(1)
	s.refusal = nil
	return c, nil
}

// prepare renders a call. It derives the seed from the episode, the request and the number of earlier equal
// ones, but not from timing. The retry of an abandoned call therefore gets its seed.
func (s *Session) prepare(c *Call) (err error) {
	seeds := map[uint64]bool{}
	for _, a := range s.attempts {
		if !a.isAbandoned() {
			seeds[a.Seed] = true
		}
	}
	if len(seeds) >= s.MaxCalls {
		return errTooManyCalls
	}
	r := c.request
	if c.Chat, err = toolchat.OpenRequest(s.Prompt.Question, s.server.tok, r.Request, s.images, s.MaxPromptTokens); err != nil {
		return adviseOnSystemMessages(err, r.Messages)
	}
	h := sha256.New()
	fmt.Fprintln(h, s.Seed, r.seed, c.Chat.Question.Prompt, r.ImageURLs)
	c.Seed = binary.LittleEndian.Uint64(h.Sum(nil))
	for seeds[c.Seed] {
		h.Write([]byte{0})
		c.Seed = binary.LittleEndian.Uint64(h.Sum(nil))
	}
	c.MaxTokens = min(cmp.Or(r.maxTokens, s.MaxTokens), s.MaxTokens)
	return nil
}

// adviseOnSystemMessages adds the remedy to the error of a template that, like Qwen3.5's, takes only a leading system message.
func adviseOnSystemMessages(err error, messages []chat.Message) error {
	isSystem := func(m chat.Message) bool { return m.Role == chat.System }
	if !thirdparty.TemplateRejectsSystem(err) || !slices.ContainsFunc(messages[1:], isSystem) {
		return err
	}
	return fmt.Errorf("%w; send one system message: in pydantic-ai, use instructions alone, without system_prompt", err)
}
