package exit

import (
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// errHangup has SIGTERM's exit code, which scripts and the launcher know as a requested stop.
var errHangup error = hangup{Signal(syscall.SIGTERM)}

type hangup struct{ Signal }

func (hangup) Error() string   { return "interrupted by SIGHUP" }
func (e hangup) Unwrap() error { return e.Signal }

// HandleHangup returns a context that SIGHUP cancels, unless nohup ignores that signal. A second one does not
// end the process, since both the terminal and the shell send it. It is for commands that have something to
// save or to stop: a client must leave its cluster job running.
func HandleHangup(parent context.Context) context.Context {
	if signal.Ignored(syscall.SIGHUP) {
		return parent
	}
	ctx, cancel := context.WithCancelCause(parent)
	received := make(chan os.Signal, 1)
	signal.Notify(received, syscall.SIGHUP)
	go func() {
		select {
		case <-received:
			cancel(errHangup)
		case <-parent.Done():
		}
	}()
	return ctx
}

// IgnoreHangup returns a writer that drops what a closed terminal refuses, and after SIGHUP has canceled
// ctx, whatever else fails.
func IgnoreHangup(ctx context.Context, w io.Writer) io.Writer { return hangupWriter{ctx, w} }

type hangupWriter struct {
	ctx context.Context
	w   io.Writer
}

func (h hangupWriter) Write(p []byte) (int, error) {
	n, err := h.w.Write(p)
	if errors.Is(err, syscall.EIO) || context.Cause(h.ctx) == errHangup {
		return len(p), nil
	}
	return n, err
}
