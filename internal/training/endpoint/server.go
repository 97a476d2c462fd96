// Package endpoint serves OpenAI's chat completions to the user's episode function. It turns each request into
// a Call with its tokens and its seed, for the caller to answer. It knows no engine, ranks or training.
package endpoint

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/training/imagefeed"
	"github.com/gofsdp/gofsdp/internal/training/reward"
)

const (
	// The limits of a request's body, without and with images.
	maxTextBody, maxImageBody = 8 << 20, 128 << 20
	maxHeaderBytes            = 64 << 10
	// keepAliveInterval is the longest silence of a pending response. Clients time out after minutes of that.
	keepAliveInterval = 2 * time.Second
	maxWarnedFields   = 16
)

// Server is the endpoint of one rank. It listens only on loopback.
type Server struct {
	URL string // the base URL for clients

	tok       *tokenizer.Tokenizer
	http      *http.Server
	rendering chan struct{} // a semaphore that bounds the memory of tokenizing and of decoding images
	arrived   chan struct{}

	mu       sync.Mutex
	sessions map[[sha256.Size]byte]*Session // by the hash of the key, so that a lookup's time reveals none
	queue    []*Call
	unused   map[string]bool // fields without effect; true once TakeWarning has named one
}

// Listen starts a server on a free port.
func Listen(tok *tokenizer.Tokenizer) (*Server, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("%s needs a port on 127.0.0.1: %w", reward.EpisodeKey, err)
	}
	s := &Server{
		URL: "http://" + listener.Addr().String() + "/v1", tok: tok,
		rendering: make(chan struct{}, runtime.GOMAXPROCS(0)), arrived: make(chan struct{}, 1),
		sessions: map[[sha256.Size]byte]*Session{}, unused: map[string]bool{},
	}
	s.http = newHTTPServer(s)
	go s.http.Serve(listener)
	return s, nil
}

// newHTTPServer keeps idle connections open, since a tool may take long. It also waits long for
// a request's header, since another episode may block the client's event loop.
func newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{Handler: h, MaxHeaderBytes: maxHeaderBytes, ReadHeaderTimeout: 10 * time.Minute}
}

// Close ends all connections. s may be nil.
func (s *Server) Close() {
	if s != nil {
		s.http.Close()
	}
}

// Take returns the calls that have arrived since the last Take.
func (s *Server) Take() []*Call {
	s.mu.Lock()
	defer s.mu.Unlock()
	calls := s.queue
	s.queue = nil
	return calls
}

// Wait blocks until a call may have arrived, for at most that long.
func (s *Server) Wait(limit time.Duration) {
	select {
	case <-s.arrived:
	case <-time.After(limit):
	}
}

// TakeWarning names the fields without effect that no earlier warning has named, or returns "".
func (s *Server) TakeWarning() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var names []string
	for _, name := range slices.Sorted(maps.Keys(s.unused)) {
		if !s.unused[name] {
			names = append(names, name)
			s.unused[name] = true
		}
	}
	if names == nil {
		return ""
	}
	return "warning: these fields of the episodes' requests have no effect, because the job's settings decide the sampling: " + strings.Join(names, ", ")
}

func (s *Server) enqueue(c *Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, c)
	for _, name := range c.request.unused {
		if quoted := fmt.Sprintf("%.40q", name); !s.unused[quoted] && len(s.unused) < maxWarnedFields {
			s.unused[quoted] = false
		}
	}
	select {
	case s.arrived <- struct{}{}:
	default:
	}
}

func (s *Server) sessionOf(r *http.Request) *Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sessions[sha256.Sum256([]byte(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")))]
}

// ServeHTTP refuses with 400 or 401, which clients do not retry.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	session := s.sessionOf(r)
	if session == nil {
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusUnauthorized)
		w.Write(errorBody(errors.New("the API key belongs to no running episode; give each episode's client its own model.api_key")))
		return
	}
	c, err := s.accept(r, session)
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		w.Write(errorBody(err))
		return
	}
	s.enqueue(c)
	respond(w, c)
}

func (s *Server) accept(r *http.Request, session *Session) (*Call, error) {
	limit := int64(maxTextBody)
	if session.Images != nil || session.Prompt.Images != nil {
		limit = maxImageBody
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, limit+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("reading the request: %w", err)
	case int64(len(body)) > limit:
		io.CopyN(io.Discard, r.Body, maxImageBody) // a client reads no response while it is sending
		return nil, fmt.Errorf("the request exceeds %d MiB; send fewer or smaller messages", limit>>20)
	case r.URL.Path == "/v1/responses":
		return nil, errors.New("the Responses API is not supported; use chat completions, in the Agents SDK with OpenAIChatCompletionsModel")
	case r.URL.Path != "/v1/chat/completions" || r.Method != http.MethodPost:
		return nil, errors.New("only POST /v1/chat/completions is supported")
	}
	s.rendering <- struct{}{}
	defer func() { <-s.rendering }()
	parsed, err := parseRequest(body)
	if err != nil {
		return nil, err
	}
	return session.newCall(r.Context(), parsed)
}

// respond waits for a call's reply. Meanwhile it sends white space, which both JSON and event streams ignore.
func respond(w http.ResponseWriter, c *Call) {
	format := "%s"
	if c.request.stream {
		w.Header().Set("Content-Type", "text/event-stream")
		format = "data: %s\n\ndata: [DONE]\n\n"
	}
	defer c.Session.release(c)
	for ticks, begun := time.Tick(keepAliveInterval), false; ; begun = true {
		select {
		case body := <-c.response:
			fmt.Fprintf(w, format, body)
			return
		case <-c.Session.ended:
			if begun {
				panic(http.ErrAbortHandler) // it is too late for a status
			}
			w.WriteHeader(http.StatusBadRequest)
			w.Write(errorBody(errEnded))
			return
		case <-c.client.Done():
			return
		case <-ticks:
			io.WriteString(w, "\n")
			http.NewResponseController(w).Flush()
		}
	}
}

type object = map[string]any

func errorBody(err error) []byte {
	message, code := err.Error(), "invalid_request"
	if _, isTooLong := errors.AsType[*imagefeed.LengthError](err); isTooLong {
		message += "; shorten the history, or raise train.grpo.max_prompt_length and data.sequence_length"
		code = "context_length_exceeded"
	} else if errors.Is(err, errTooManyCalls) {
		code = "max_episode_calls_exceeded"
	}
	body, _ := json.Marshal(object{"error": object{"message": message, "type": "invalid_request_error", "code": code}})
	return body
}
