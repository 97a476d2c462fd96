package fsdp

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// failingDevice is a device whose streams report an error at the first operation for which at, if
// set, returns true.
type failingDevice struct {
	device.Device
	at func(device.Op) bool
}

func (d *failingDevice) NewStream(name string) device.Stream {
	return &failingStream{Stream: d.Device.NewStream(name), device: d}
}

type failingStream struct {
	device.Stream
	device *failingDevice
	failed error
}

func (s *failingStream) Launch(op device.Op) {
	if s.device.at != nil && s.device.at(op) && s.failed == nil {
		s.failed = &opError{op}
	}
	s.Stream.Launch(op)
}

func (s *failingStream) Sync() error {
	err := errors.Join(s.failed, s.Stream.Sync())
	s.failed = nil
	return err
}

// opError is a device error that identifies the failed operation.
type opError struct{ op device.Op }

func (r *opError) Error() string        { return device.Name(r.op) + ": refused" }
func (r *opError) Operation() device.Op { return r.op }

func TestDeviceErrorNamesUnitAndOperation(t *testing.T) {
	dev := &failingDevice{Device: testdevice.NewReference()}
	t.Cleanup(func() { dev.Close() })
	e := engine(t, Options{Model: twoBlocks(true), Type: device.F32, Train: true, Seqs: 1, SeqLen: 8, HeadRows: 8, Optimizer: adamw}, dev)
	seen := 0
	dev.at = func(op device.Op) bool {
		if _, ok := op.(*device.AttentionBackward); ok {
			seen++
		}
		return seen == 2 // block 0, which is second in the backward pass
	}
	err := e.MicroBatch(Batch{IDs: make([]int32, 8), Targets: make([]int32, 8), Start: make([]int32, 8), Pos: make([]int32, 8)}, 1, true)
	step := -1
	for i, s := range e.Plan.Micro[0].Steps {
		if _, ok := s.Op.(*device.AttentionBackward); ok {
			step = i // keep the last one in the program
		}
	}
	s := e.Plan.Micro[0].Steps[step]
	want := fmt.Sprintf("%s, %s, %s: AttentionBackward: refused", e.Plan.Micro[0].Name, e.Plan.Units[s.Unit].Name, s.Cut)
	if err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("the error is %q, want one that begins with %q", err, want)
	}
	if _, ok := errors.AsType[*opError](err); !ok {
		t.Error("the device's own error is lost")
	}
}
