package runner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

// flightRecorder saves a rank's last operations when the run fails: once, with the
// first reason. It is safe for concurrent use.
type flightRecorder struct {
	*fsdp.Flight
	out         io.Writer
	rank, world int
	quiet       bool // on a cluster, a line per rank would bury the root cause

	mu       sync.Mutex
	dir      *record.Dir // nil until arm
	snapshot *record.Flight
	written  bool
}

// arm enables writing to dir, unless that is empty.
func (f *flightRecorder) arm(dir string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if dir != "" {
		f.dir = record.At(dir)
	}
}

// disarm prevents any later write.
func (f *flightRecorder) disarm() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.written = true
}

// capture takes the snapshot, unless there already is one.
func (f *flightRecorder) capture(reason error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.snapshot == nil && f.dir != nil {
		f.snapshot = train.FlightRecord(f.Flight, f.rank, f.world)
		f.snapshot.Reason = oneLine(reason)
	}
}

// write saves the snapshot, if any. Concurrent callers return once it is on disk.
func (f *flightRecorder) write() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.snapshot == nil || f.written {
		return
	}
	f.written = true
	where := "flight recorder: " + f.dir.FlightFile(f.rank)
	if err := f.dir.WriteFlight(f.snapshot); err != nil {
		where = "no flight recorder: " + oneLine(err)
	} else if f.quiet {
		return
	}
	prefix := ""
	if f.world > 1 && f.rank == 0 { // the launcher prefixes the other ranks' lines
		prefix = "rank 0: "
	}
	fmt.Fprintf(f.out, "%s%s; %s\n", prefix, f.snapshot.At(), where)
}

func (f *flightRecorder) dump(reason error) {
	f.capture(reason)
	f.write()
}

// dumpIfRelevant dumps for failures that operations can explain: a device, a
// collective or non-finite numbers, but not a stop request or a full disk.
func (f *flightRecorder) dumpIfRelevant(err error, finite bool) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	if !finite || f.Failed() || errors.As(err, new(*collective.Error)) || errors.As(err, new(*train.NotFinite)) {
		f.dump(err)
	}
}

// dumpOnPanic must be deferred. The panic continues.
func (f *flightRecorder) dumpOnPanic() {
	if p := recover(); p != nil {
		f.dump(fmt.Errorf("panic: %v", p))
		panic(p)
	}
}
