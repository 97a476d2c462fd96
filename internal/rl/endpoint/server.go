// Package endpoint serves OpenAI's chat completions to the user's episode function. It turns each request into
// a Call with its tokens and its seed, for the caller to answer. It knows no engine, ranks or training.
package endpoint

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

const (
	// The limits of a request's body, without and with images.
	maxTextBody, maxImageBody = 8 << 20, 128 << 20
	maxHeaderBytes            = 64 << 10
	// keepAliveInterval is the longest silence of a pending response. Clients time out after minutes of that.
	keepAliveInterval = 2 * time.Second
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
	report   Report          // since TakeReport
	agent    record.Agent    // see AddReports
	warned   map[string]bool // likewise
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
		sessions: map[[sha256.Size]byte]*Session{}, warned: map[string]bool{},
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

func (s *Server) enqueue(c *Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, c)
	s.report.addRequest(c)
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
	refuse := func(status int, err error) {
		s.note(func(r *Report) { r.addRefusal(err) })
		w.WriteHeader(status)
		w.Write(errorBody(err))
	}
	if session == nil {
		w.Header().Set("Connection", "close")
		refuse(http.StatusUnauthorized, errUnknownKey)
		return
	} else if r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/v1/models") {
		describeModel(w, r.URL.Path, session)
		return
	}
	c, err := s.accept(r, session)
	if err != nil {
		err = asOverflow(err, session.MaxPromptTokens)
		session.setRefusal(err)
		refuse(http.StatusBadRequest, err)
		return
	}
	if !c.isRepeated {
		s.enqueue(c)
	}
	respond(w, c)
}

// describeModel answers a request for the list of models, or for one of them.
func describeModel(w io.Writer, path string, session *Session) {
	body := object{"id": reward.ModelName, "object": "model", "created": 0, "owned_by": "gofsdp", "max_model_len": session.MaxPromptTokens}
	if strings.TrimSuffix(path, "/") == "/v1/models" {
		body = object{"object": "list", "data": []object{body}}
	}
	json.NewEncoder(w).Encode(body)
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
		return nil, &oversizedError{fmt.Sprintf("more than %d MiB", limit>>20)}
	case r.URL.Path == "/v1/responses":
		return nil, errResponsesAPI
	case r.URL.Path != "/v1/chat/completions" || r.Method != http.MethodPost:
		return nil, unsupported("only POST /v1/chat/completions and GET /v1/models are supported")
	}
	s.rendering <- struct{}{}
	defer func() { <-s.rendering }()
	parsed, err := parseRequest(body, session.Prompt.Question)
	if err != nil {
		return nil, err
	}
	retries, _ := strconv.Atoi(r.Header.Get("X-Stainless-Retry-Count")) // OpenAI's clients send it
	parsed.isRetry = retries > 0
	return session.newCall(r.Context(), parsed)
}

// respond waits for a call's reply. Meanwhile it sends white space, which both JSON and event streams ignore.
func respond(w http.ResponseWriter, c *Call) {
	format := "%s"
	if c.request.stream {
		w.Header().Set("Content-Type", "text/event-stream")
		format = "data: %s\n\ndata: [DONE]\n\n"
	}
	defer c.Session.pending.Add(-1)
	defer c.cancel()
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
		case <-c.client.Done(): // the client has gone, or its retry has replaced the call
			if c.isReplaced.Load() {
				panic(http.ErrAbortHandler)
			}
			return
		case <-ticks:
			io.WriteString(w, "\n")
			http.NewResponseController(w).Flush()
		}
	}
}
