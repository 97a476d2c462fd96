package exit

import (
	"context"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Signal is the cause of a context that SIGINT or SIGTERM has canceled.
type Signal syscall.Signal

func (s Signal) Error() string { return "interrupted by " + unix.SignalName(syscall.Signal(s)) }

// ExitCode follows the shell's convention for a process ended by a signal.
func (s Signal) ExitCode() int { return 128 + int(s) }

// Is makes a Signal match context.Canceled.
func (Signal) Is(target error) bool { return target == context.Canceled }

// ErrEvicted is the cause of a context that SIGUSR1 has canceled. That signal announces
// that the machine is about to stop.
var ErrEvicted error = evicted{Signal(syscall.SIGTERM)}

type evicted struct{ Signal }

func (evicted) Error() string   { return "evicted (SIGUSR1)" }
func (e evicted) Unwrap() error { return e.Signal }

var quitHook atomic.Pointer[func()]

// OnQuit sets a function to run before SIGQUIT ends the process. It has an effect
// only in a program that called HandleSignals.
func OnQuit(f func()) (remove func()) {
	quitHook.Store(&f)
	return func() { quitHook.CompareAndSwap(&f, nil) }
}

// duplicateWindow is how long further signals count as copies of the first. Wrappers such as
// timeout(1) deliver one stop twice: to their child, and to its process group.
const duplicateWindow = time.Second

// HandleSignals returns a context that the first SIGINT or SIGTERM cancels; another one
// after duplicateWindow ends the process. SIGUSR1 also cancels it, but never ends the
// process. It is for package main.
func HandleSignals() (ctx context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(context.Background())
	interrupt := make(chan os.Signal, 1)
	quit := make(chan os.Signal, 1)
	done := make(chan struct{})
	signal.Notify(interrupt, os.Interrupt, syscall.SIGTERM)
	signal.Notify(quit, syscall.SIGQUIT)
	evict := make(chan os.Signal, 1)
	signal.Notify(evict, syscall.SIGUSR1)
	go func() {
		for {
			select {
			case s := <-interrupt:
				time.AfterFunc(duplicateWindow, func() { signal.Stop(interrupt) })
				cancel(Signal(s.(syscall.Signal)))
			case <-evict:
				cancel(ErrEvicted)
			case <-quit:
				if f := quitHook.Load(); f != nil {
					(*f)()
				}
				signal.Reset(syscall.SIGQUIT)
				syscall.Kill(os.Getpid(), syscall.SIGQUIT) // the Go runtime prints all stacks
			case <-done:
				return
			}
		}
	}()
	return ctx, func() {
		signal.Stop(interrupt)
		signal.Stop(quit)
		signal.Stop(evict)
		close(done)
		cancel(nil)
	}
}
