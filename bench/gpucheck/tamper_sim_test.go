//go:build sim && cgo && linux

package gpucheck_test

import (
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/bench/gpucheck"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/nccl"
)

// tamperer wraps a GPU to inject faults: its streams can reject an operation or launch an extra one after it.
type tamperer struct {
	nccl.Device
	then func(op device.Op) (device.Op, error) // returns an operation to launch after op, or nil; an error rejects op
	skip func(op device.Op) bool               // may be nil
	held device.Buffer
}

// Room forwards the wrapped GPU's memory report.
func (d *tamperer) Room() (cuda.Room, error) {
	return d.Device.(interface{ Room() (cuda.Room, error) }).Room()
}

// Epilogues forwards the wrapped GPU's counts of fused and separate biases.
func (d *tamperer) Epilogues() (fused, separate int, err error) {
	return d.Device.(interface {
		Epilogues() (fused, separate int, err error)
	}).Epilogues()
}

// Close implements device.Device.
func (d *tamperer) Close() error {
	if d.held.Size > 0 {
		if err := d.Free(d.held); err != nil {
			return err
		}
	}
	return d.Device.Close()
}

// NewStream implements device.Device.
func (d *tamperer) NewStream(name string) device.Stream {
	return &tamperedStream{stream: d.Device.NewStream(name).(stream), d: d}
}

// stream is the method set of package cuda's streams.
type stream interface {
	device.Stream
	LaunchAll(ops []device.Op)
	Time(f func()) (time.Duration, error)
}

type tamperedStream struct {
	stream
	d   *tamperer
	err error
}

// Launch implements device.Stream.
func (s *tamperedStream) Launch(op device.Op) {
	if s.d.skip != nil && s.d.skip(op) {
		return
	}
	more, err := s.d.then(op)
	if err != nil {
		s.err = err
		return
	}
	s.stream.Launch(op)
	if more != nil {
		s.stream.Launch(more)
	}
}

// LaunchAll launches each operation separately, so that faults apply to lists too.
func (s *tamperedStream) LaunchAll(ops []device.Op) {
	for _, op := range ops {
		s.Launch(op)
	}
}

// Sync implements device.Stream.
func (s *tamperedStream) Sync() error {
	err := s.stream.Sync()
	if s.err != nil {
		err, s.err = s.err, nil
	}
	return err
}

// onOpen wraps each GPU that m opens in a tamperer and calls change on it.
func onOpen(m *gpucheck.Machine, change func(*tamperer) error) {
	open := m.Open
	m.Open = func(o cuda.Options) (device.Device, error) {
		d, err := open(o)
		if err != nil {
			return nil, err
		}
		t := &tamperer{Device: d.(nccl.Device), then: func(device.Op) (device.Op, error) { return nil, nil }}
		return t, change(t)
	}
}

// tampered returns a fault that launches more(op) after every operation of type O.
func tampered[O device.Op](more func(O) device.Op) func(*gpucheck.Machine) {
	return func(m *gpucheck.Machine) {
		onOpen(m, func(t *tamperer) error {
			t.then = func(op device.Op) (device.Op, error) {
				if o, ok := op.(O); ok {
					return more(o), nil
				}
				return nil, nil
			}
			return nil
		})
	}
}

// rejecting makes every launch of an operation of type O fail.
func rejecting[O device.Op](m *gpucheck.Machine) {
	onOpen(m, func(t *tamperer) error {
		t.then = func(op device.Op) (device.Op, error) {
			if o, ok := op.(O); ok {
				return nil, fmt.Errorf("%s is rejected", device.Name(o))
			}
			return nil, nil
		}
		return nil
	})
}

// corruptCollectives overwrites, after each collective, one element of the tensor last copied to the GPU. It ignores
// small copies, such as the text that ranks exchange to compare their settings.
func corruptCollectives(m *gpucheck.Machine) {
	onOpen(m, func(t *tamperer) error {
		var last device.Tensor
		t.then = func(op device.Op) (device.Op, error) {
			if c, ok := op.(*device.Copy); ok && c.Dst.Type == device.I32 && c.N >= 1<<10 {
				last = c.Dst
				last.Type = device.F32
			}
			if _, ok := op.(cuda.Native); ok && !last.Absent() {
				return &device.Fill{Dst: last.Slice(3, 1), N: 1, Value: 99}, nil
			}
			return nil, nil
		}
		return nil
	})
}

// leakOnSecondOpen allocates 100 MiB on the second device opened, where the memory part measures the total.
func leakOnSecondOpen(m *gpucheck.Machine) {
	n := 0
	onOpen(m, func(t *tamperer) (err error) {
		if n++; n == 2 {
			t.held, err = t.Alloc(100<<20, device.Local)
		}
		return err
	})
}

// zeroWeightsOnSecondOpen zeroes the weights after every AdamW update on the second device opened.
func zeroWeightsOnSecondOpen(m *gpucheck.Machine) {
	n := 0
	onOpen(m, func(t *tamperer) error {
		if n++; n == 2 {
			t.then = func(op device.Op) (device.Op, error) {
				if o, ok := op.(*device.AdamW); ok {
					return &device.Fill{Dst: o.Param, N: o.N}, nil
				}
				return nil, nil
			}
		}
		return nil
	})
}
