package backend

import (
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

// memoryMeter sums the GPU memory that NCCL takes, as the fall in free memory around the calls that connect ranks.
// What other processes allocate during those calls counts too.
type memoryMeter struct {
	device device.Device
	bytes  atomic.Int64
	failed atomic.Bool // the driver did not report the free memory
}

func (m *memoryMeter) unused() int64 {
	gpu, ok := m.device.(interface{ Room() (cuda.Room, error) })
	if !ok {
		m.failed.Store(true)
		return 0
	}
	room, err := gpu.Room()
	if err != nil {
		m.failed.Store(true)
	}
	return room.Unused
}

// measure adds what connect allocates. After an error it does not ask the driver again, which may block.
func (m *memoryMeter) measure(connect func() error) error {
	before := m.unused()
	if err := connect(); err != nil {
		return err
	}
	m.bytes.Add(before - m.unused())
	return nil
}

// wrap returns communicators that measure their later connections. Each has a stream, whose cuBLAS
// workspace was measured with it and is not NCCL's.
func (m *memoryMeter) wrap(comms []collective.Comm, workspace int64) []collective.Comm {
	wrapped := make([]collective.Comm, len(comms))
	for i, comm := range comms {
		if comm != nil {
			wrapped[i] = &meteredComm{Comm: comm, meter: m}
			m.bytes.Add(-workspace)
		}
	}
	return wrapped
}

// meteredComm measures the first Bind of each kind of collective, at which NCCL may connect further peers.
type meteredComm struct {
	collective.Comm
	meter *memoryMeter
	seen  sync.Map // of connection
}

// connection is a kind of collective and, for a shift, its direction.
type connection struct {
	kind reflect.Type
	by   int
}

// Bind implements collective.Comm.
func (c *meteredComm) Bind(op collective.Op) (ops []device.Op, err error) {
	key := connection{kind: reflect.TypeOf(op)}
	if shift, ok := op.(*collective.Shift); ok {
		key.by = shift.By
	}
	if _, seen := c.seen.LoadOrStore(key, true); seen {
		return c.Comm.Bind(op)
	}
	err = c.meter.measure(func() (err error) {
		ops, err = c.Comm.Bind(op)
		return err
	})
	return ops, err
}
