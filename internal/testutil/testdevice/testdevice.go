// Package testdevice has devices for tests: one that runs the reference of each operation, and one that delays another.
package testdevice

import (
	"math/rand/v2"
	"time"

	"github.com/gofsdp/gofsdp/device"
)

// NewReference returns a Device that runs every operation's Reference, which is slow, exact and pure Go.
func NewReference() device.Device {
	return device.NewHost(device.Info{Name: "reference", Kind: "cpu", ISA: "go", Threads: 1},
		func(string) (device.Executor, error) { return reference{}, nil })
}

type reference struct{}

func (reference) Run(op device.Op) error { op.Reference(); return nil }
func (reference) Close() error           { return nil }

// NewDelayer returns a Device that does what d does, but every stream sleeps up to longest before each operation, so
// that streams that are not ordered by events really run in different orders. The sleeps follow from the seed and
// the order in which streams are made. Closing it closes d.
func NewDelayer(d device.Device, seed uint64, longest time.Duration) device.Device {
	var streams uint64
	return device.Wrap(d, func(_ string, s device.Stream) device.Executor {
		streams++
		return delayedStream{s, rand.New(rand.NewPCG(seed, streams)), longest}
	})
}

// delayedStream runs operations one by one on a stream of another device, with which that stream ends.
type delayedStream struct {
	stream  device.Stream
	random  *rand.Rand
	longest time.Duration
}

func (s delayedStream) Run(op device.Op) error {
	time.Sleep(time.Duration(s.random.Int64N(int64(s.longest) + 1)))
	s.stream.Launch(op)
	return s.stream.Sync()
}

func (delayedStream) Close() error { return nil }
