package videofile

import (
	"bufio"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

//go:embed decoder.py
var decoderSource string

// bootstrap removes the working directory from the import path, and runs decoder.py.
const bootstrap = `import os, sys; sys.path[:] = filter(None, sys.path); exec(compile(os.environ["GOFSDP_VIDEO_DECODER"], "decoder.py", "exec"))`

// request is a line to a child. decoder.py has a TypedDict with the same fields.
type request struct {
	Op        string    `json:"op"`   // scan, probe or decode
	Path      []byte    `json:"path"` // which need not be UTF-8
	Indices   []int     `json:"indices"`
	FirstTime *int64    `json:"first_time"`
	Timeline  *Timeline `json:"timeline"`

	MaxFrames      int     `json:"max_frames"`
	MaxFramePixels int     `json:"max_frame_pixels"`
	MaxPixels      float64 `json:"max_pixels"`
	MaxBytes       int64   `json:"max_bytes"`
	MaxSeconds     float64 `json:"max_seconds"`
}

// reply is a line from a child. If it has an Index, the RGB bytes of that frame follow. Otherwise it ends the request.
type reply struct {
	Index         *int
	Width, Height int // as stored

	Problem string  // why the child stopped early, or could not start
	Failure string  // like Problem, but no fault of the file's content
	Python  string  // the interpreter's path, in the first reply
	Seconds float64 // of CPU time

	Info                  Info
	Packets, HeaderFrames int
	BlankPackets          int     // that hold only zeros
	LastTime, HeaderTime  float64 // in seconds: of the last packet, and the file's duration
	CountPixels           float64 // that must be decoded to count the frames
	HasUnknownTimes       bool    // the counted frames cannot be matched with the packets' times
}

// child is a Python process that serves one request at a time. It exits when its input closes, even if this process is killed.
type child struct {
	cmd      *exec.Cmd
	requests io.Writer
	replies  *bufio.Reader
	log      tail
	idle     *time.Timer
}

// tail keeps the end of what is written to it.
type tail struct{ text []byte }

func (t *tail) Write(p []byte) (int, error) {
	const size = 400
	t.text = append(t.text, p...)
	t.text = t.text[max(len(t.text)-size, 0):]
	return len(p), nil
}

func startChild() (*child, error) {
	c := &child{cmd: exec.Command("python3", "-B", "-c", bootstrap)}
	c.cmd.Env, c.cmd.Stderr, c.cmd.WaitDelay = childEnvironment(), &c.log, time.Second
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // a run finishes its step after Ctrl-C, and needs frames for that
	requests, inErr := c.cmd.StdinPipe()
	replies, outErr := c.cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, c.cmd.Start()); errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("%w, but python3 is not on PATH; install it, and run: python3 -m pip install %s", ErrNoDecoder, Requirement)
	} else if err != nil {
		return nil, fmt.Errorf("starting the video decoder: %w", err)
	}
	c.requests, c.replies = requests, bufio.NewReaderSize(replies, 64<<10)
	return c, nil
}

// childEnvironment has only what Python needs to find its packages, and so no credentials. It undoes the implicit ways
// for the working directory to enter PYTHONPATH: an empty entry, and the one that Ray adds.
func childEnvironment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return !slices.ContainsFunc(keptVariables, func(prefix string) bool { return strings.HasPrefix(v, prefix) })
	})
	path := slices.DeleteFunc(filepath.SplitList(os.Getenv("PYTHONPATH")), func(dir string) bool {
		return dir == "" || strings.HasSuffix(filepath.Dir(dir), "/runtime_resources/working_dir_files")
	})
	return append(env, "PYTHONPATH="+strings.Join(path, ":"), "GOFSDP_VIDEO_DECODER="+decoderSource)
}

var keptVariables = strings.Fields("PATH= HOME= LANG= LC_ PYTHON PYENV_ ASDF_ MISE_ UV_PYTHON XDG_ VIRTUAL_ENV= CONDA_PREFIX= LD_ DYLD_")

func (c *child) read() (r reply, _ error) {
	line, err := c.replies.ReadSlice('\n')
	if err != nil {
		return r, err
	}
	err = json.Unmarshal(line, &r)
	return r, err
}

// awaitStart reads the first reply, which says whether PyAV is usable.
func (c *child) awaitStart() error {
	r, err := c.read()
	if err != nil {
		c.stop()
		return fmt.Errorf("%w, but python3 did not start the decoder (%q); repair it, and run: python3 -m pip install %s",
			ErrNoDecoder, strings.TrimSpace(string(c.log.text)), Requirement)
	} else if r.Problem != "" {
		return fmt.Errorf("%w, but %s; deploy installs it if data.videos.files is true, and elsewhere run: %s", ErrNoDecoder, r.Problem, text.ShellJoin(r.Python, "-m", "pip", "install", Requirement))
	}
	return nil
}

// exchange sends a request, and passes each frame to use.
func (c *child) exchange(q request, use func(index int, frame pixels.Raw)) (reply, error) {
	if err := json.NewEncoder(c.requests).Encode(q); err != nil {
		return reply{}, err
	}
	var buffer []byte
	for {
		r, err := c.read()
		if err != nil || r.Index == nil {
			return r, err
		}
		if use == nil || min(r.Width, r.Height) < 1 || r.Width > q.MaxFramePixels/r.Height {
			return r, fmt.Errorf("unexpected frame of %dx%d pixels", r.Width, r.Height)
		}
		buffer = slices.Grow(buffer[:0], 3*r.Width*r.Height)[:3*r.Width*r.Height]
		if _, err := io.ReadFull(c.replies, buffer); err != nil {
			return r, err
		}
		use(*r.Index, pixels.Raw{RGB: buffer, Width: r.Width, Height: r.Height})
	}
}

// stop kills the child, and returns the signal that ended it, or -1.
func (c *child) stop() syscall.Signal {
	c.cmd.Process.Kill()
	c.cmd.Wait()
	if c.cmd.ProcessState == nil {
		return -1
	}
	return c.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal()
}

// pool runs requests on a bounded number of children.
type pool struct {
	limits limits
	slots  chan struct{}

	mu   sync.Mutex
	idle []*child
}

func newPool(l limits) *pool {
	return &pool{limits: l, slots: make(chan struct{}, min(Ahead, runtime.GOMAXPROCS(0)))}
}

// errKilled means that a child ended by no fault of its own.
var errKilled = errors.New("the video decoder was killed twice, perhaps for lack of memory; free some, and repeat the command")

// call runs a request. use must not keep a frame's bytes, and may get a frame twice. A crash or timeout is IsBadFile.
func (p *pool) call(ctx context.Context, q request, use func(index int, frame pixels.Raw)) (reply, error) {
	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	case <-ctx.Done():
		return reply{}, context.Cause(ctx)
	}
	l := p.limits
	q.MaxFrames, q.MaxFramePixels, q.MaxPixels = l.frames, l.framePixels, l.decodedPixels
	q.MaxBytes, q.MaxSeconds = l.childBytes, l.cpuTime.Seconds()
	r, err := p.attempt(ctx, p.takeIdle(), q, use)
	if errors.Is(err, errKilled) {
		r, err = p.attempt(ctx, nil, q, use)
	}
	if err == nil && r.Failure != "" {
		err = errors.New(text.Safef("the video cannot be read: %s", r.Failure))
	}
	return r, err
}

// attempt runs a request on c, or on a new child if that is nil.
func (p *pool) attempt(ctx context.Context, c *child, q request, use func(int, pixels.Raw)) (r reply, err error) {
	isNew := c == nil
	if isNew {
		if c, err = startChild(); err != nil {
			return r, err
		}
	}
	limited, cancel := context.WithTimeout(ctx, p.limits.timeout)
	defer cancel()
	spare := context.AfterFunc(limited, func() { c.cmd.Process.Kill() })
	if isNew {
		err = c.awaitStart()
	}
	if err == nil {
		r, err = c.exchange(q, use)
	}
	progress.Tick(ctx)
	if spare() && err == nil {
		p.release(c)
		return r, nil
	}
	switch signal := c.stop(); {
	case ctx.Err() != nil:
		return r, context.Cause(ctx)
	case err == nil || errors.Is(err, ErrNoDecoder):
		return r, err
	case limited.Err() != nil:
		return r, badFilef("%w longer than the limit of %v; %s", errSlow, p.limits.timeout, convertAdvice)
	case signal == syscall.SIGPROF:
		return r, badFilef("%w more than the limit of %v of CPU time; %s", errSlow, p.limits.cpuTime, convertAdvice)
	case slices.Contains([]syscall.Signal{syscall.SIGSEGV, syscall.SIGBUS, syscall.SIGABRT, syscall.SIGFPE, syscall.SIGILL}, signal):
		return r, badFilef("the video crashed the decoder (%v); replace it, or %s", signal, convertAdvice)
	case signal > 0 && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.EPIPE)):
		return r, errKilled
	}
	return r, fmt.Errorf("the video decoder failed (%w, %q); run: python3 -m pip install %s", err, strings.TrimSpace(string(c.log.text)), Requirement)
}

func (p *pool) takeIdle() *child {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.idle) - 1
	if last < 0 {
		return nil
	}
	c := p.idle[last]
	p.idle = p.idle[:last]
	c.idle.Stop()
	return c
}

func (p *pool) release(c *child) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, c)
	c.idle = time.AfterFunc(p.limits.idle, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if i := slices.Index(p.idle, c); i >= 0 {
			p.idle = slices.Delete(p.idle, i, i+1)
			c.stop()
		}
	})
}

func (p *pool) stopIdle() {
	for c := p.takeIdle(); c != nil; c = p.takeIdle() {
		c.stop()
	}
}
