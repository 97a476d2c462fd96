package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

func TestAnErrorIsToldInTheUsersWords(t *testing.T) {
	two := errors.Join(errors.New("one"), errors.Join(errors.New("fsdp: two"), nil))
	for _, c := range []struct {
		name string
		err  error
		want string
	}{
		{"a key with its place", errors.New("train.batch: 3 is odd"), "gofsdp: run.yaml:7: train.batch: 3 is odd\n"},
		{"a key that has its default", errors.New("train.lr: is low"), "gofsdp: train.lr: is low\n"},
		{"joined errors, a line each", exit.User(two), "gofsdp: one\ngofsdp: two\n"},
		{"the same noticed again", errors.Join(errors.New("step 3: no space"), errors.New("no space")), "gofsdp: step 3: no space\n"},
		{"what belongs to one, indented", fmt.Errorf("do not fit:\n%w", two), "gofsdp: do not fit:\n  one\n  two\n"},
		{"a command after many lines", errors.New(strings.Repeat("a\n", 20) + "run:\n  gofsdp init"), "gofsdp: a\n" + strings.Repeat("  a\n", 15) + "  and 4 more\n  run:\n    gofsdp init\n"},
		{"an import's refusals", errors.New(strings.Repeat("a\n", 20) + "add --ignore a"), "gofsdp: a\n" + strings.Repeat("  a\n", 19) + "  add --ignore a\n"},
		{"many lines, the first of them", errors.New(strings.Repeat("a\n", 40) + "a"), "gofsdp: a\n" + strings.Repeat("  a\n", 15) + "  and 25 more\n"},
		{"a package's name behind a key", errors.New("data.tokenizer: tokenizer: is empty"), "gofsdp: data.tokenizer: is empty\n"},
		{"a system call", fmt.Errorf("data.path: open x.txt: no such file or directory"), "gofsdp: data.path: x.txt: no such file or directory\n"},
		{"a file that is not whole yet", errors.New("writing a/b.json: open a/.b.json.partial-0a1b: no space left on device: free some"), "gofsdp: writing a/b.json: no space left on device: free some\n"},
		{"words that are no system call", errors.New("it cannot read or open x: why not"), "gofsdp: it cannot read or open x: why not\n"},
	} {
		var out strings.Builder
		a := &app{err: &out, sources: map[string]config.Source{
			"train.batch": {Name: "run.yaml", Line: 7, Column: 3}, "train.lr": {}, "data.tokenizer": {}, "data.path": {},
		}}
		a.complain(c.err)
		if out.String() != c.want {
			t.Errorf("%s: printed %q, want %q", c.name, out.String(), c.want)
		}
	}
}

func TestExitCodesTellWhoIsToAct(t *testing.T) {
	ended := func(by syscall.Signal) context.Context {
		ctx, cancel := context.WithCancelCause(context.Background())
		cancel(exit.Signal(by))
		return ctx
	}
	broken := errors.New("broken")
	for _, c := range []struct {
		name string
		ctx  context.Context
		err  error
		want int
	}{
		{"nothing wrong", context.Background(), nil, 0},
		{"nothing wrong when Ctrl-C came", ended(syscall.SIGINT), nil, 0},
		{"a failure", context.Background(), broken, 1},
		{"a failure when Ctrl-C came", ended(syscall.SIGINT), broken, 1},
		{"the user's mistake", context.Background(), fmt.Errorf("x: %w", exit.User(broken)), 2},
		{"Ctrl-C", ended(syscall.SIGINT), fmt.Errorf("x: %w", context.Canceled), 130},
		{"SIGTERM, passed on as the context's cause", ended(syscall.SIGTERM), exit.Signal(syscall.SIGTERM), 143},
		{"a cancellation that nobody asked for", context.Background(), context.Canceled, 1},
	} {
		if got := exit.Code(c.ctx, c.err); got != c.want {
			t.Errorf("%s: exit code %d, want %d", c.name, got, c.want)
		}
	}
}
