package runner

import (
	"context"
	"fmt"
	"io"
	"log/slog"
)

// lineHandler is a slog.Handler for terminals: the logger's attributes, then the
// message, as in "node 1: downloading". The launcher adds the rank.
type lineHandler struct {
	out    io.Writer
	prefix string
}

func (lineHandler) Enabled(context.Context, slog.Level) bool { return true }
func (h lineHandler) WithGroup(string) slog.Handler          { return h }

func (h lineHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	for _, a := range attrs {
		h.prefix += fmt.Sprintf("%s %v: ", a.Key, a.Value)
	}
	return h
}

func (h lineHandler) Handle(_ context.Context, r slog.Record) error {
	_, err := fmt.Fprintln(h.out, h.prefix+r.Message)
	return err
}

// logf is the log callback of packages train, data and hub.
func (r *rank) logf(format string, args ...any) { r.log.Info(fmt.Sprintf(format, args...)) }
