package runner

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

// recorderIn returns the recorder of the second of three ranks in a directory of
// its own, and what is printed.
func recorderIn(t *testing.T) (*flightRecorder, *bytes.Buffer) {
	t.Helper()
	dir, err := record.Create(filepath.Join(t.TempDir(), "run"))
	if err != nil {
		t.Fatal(err)
	}
	out := &bytes.Buffer{}
	return &flightRecorder{Flight: fsdp.NewFlight(), out: out, dir: dir, rank: 1, world: 3}, out
}

func TestFlightRecorderDumpsOnPanic(t *testing.T) {
	f, _ := recorderIn(t)
	var went any
	func() {
		defer func() { went = recover() }()
		defer f.dumpOnPanic()
		panic("the invariant is broken")
	}()
	flights, err := f.dir.ReadFlights()
	if err != nil || len(flights) != 1 || flights[0].Reason != "panic: the invariant is broken" ||
		flights[0].Rank != 1 || flights[0].World != 3 {
		t.Errorf("%v, %+v", err, flights)
	}
	if went != "the invariant is broken" {
		t.Errorf("the panic became %v", went)
	}
}

func TestFlightRecorderDumpsOnlyRelevantFailures(t *testing.T) {
	for name, c := range map[string]struct {
		err    error
		finite bool
		want   int
	}{
		"none":                                 {nil, true, 0},
		"the user stops it":                    {exit.Signal(syscall.SIGINT), true, 0},
		"the disk is full":                     {errors.New("no space left"), true, 0},
		"a collective":                         {fmt.Errorf("step 3: %w", &collective.Error{Err: collective.ErrDeadline}), true, 1},
		"a gradient that is not finite":        {&train.NotFinite{Step: 3}, true, 1},
		"a held-out loss that is not finite":   {errors.New("the held-out loss is not finite"), false, 1},
		"stopped, but with what is not finite": {context.Canceled, false, 0},
	} {
		f, out := recorderIn(t)
		f.dumpIfRelevant(c.err, c.finite)
		flights, err := f.dir.ReadFlights()
		if err != nil || len(flights) != c.want || strings.Count(out.String(), "flight recorder: ") != c.want {
			t.Errorf("%s: %d recorders, %v; it said %q", name, len(flights), err, out)
		}
	}
}

func TestTheFlightRecorderKeepsTheFirstReason(t *testing.T) {
	f, out := recorderIn(t)
	f.write() // nothing to write yet
	f.capture(errors.New("the first"))
	f.capture(errors.New("the second"))
	f.write()
	f.write()
	flights, err := f.dir.ReadFlights()
	if err != nil || len(flights) != 1 || flights[0].Reason != "the first" {
		t.Errorf("%v, %+v", err, flights)
	}
	if want := "before its first operation; flight recorder: " + f.dir.FlightFile(1) + "\n"; out.String() != want {
		t.Errorf("it said %q, want %q", out, want)
	}
}
