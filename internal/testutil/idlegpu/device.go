// Package idlegpu stands in for GPUs that compute nothing, so that a test can run a job of real size and
// count what the host does between its passes. Only the host's own sums and the sampled tokens have values.
package idlegpu

import (
	"math/rand/v2"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/device"
)

// Counts is the traffic between the host and a device.
type Counts struct {
	Passes     int // through the decoder, by their embeddings
	RoundTrips int // waits for launched work
	Launches   int // a list of operations counts once, like a CUDA graph

	Uploaded, Downloaded int64 // bytes
}

// Replies describes what a device samples: tokens below Vocab, and Stop once in MeanLength draws.
type Replies struct {
	Vocab, MeanLength int
	Stop              int32
}

// Device is a device.Device that handles each operation as it is launched. One goroutine at a time may use it.
type Device struct {
	Counts  Counts          // the caller may reset it
	Observe func(device.Op) // if set, is called for each operation

	replies Replies
	random  *rand.Rand
	buffers []device.Buffer
	draws   device.Addr // the results of the last device.Sample
	busy    bool        // something was launched since the last Sync
}

// New returns a device that describes itself as an L4.
func New(replies Replies, seed uint64) *Device {
	return &Device{replies: replies, random: rand.New(rand.NewPCG(seed, 0))}
}

// IgnoresWeights tells package train to load none.
func (*Device) IgnoresWeights() {}

// Info implements device.Device.
func (*Device) Info() device.Info {
	return device.Info{Name: "NVIDIA L4", Kind: "cuda", ISA: "sm_89", Memory: 24 << 30, BF16Native: true}
}

// Alloc implements device.Device. Only the pages that are written take memory.
func (d *Device) Alloc(size int64, in device.Memory) (device.Buffer, error) {
	bytes, err := unix.Mmap(-1, 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_NORESERVE)
	if err != nil {
		return device.Buffer{}, err
	}
	b := device.Buffer{Memory: in, Addr: device.Addr(unsafe.Pointer(&bytes[0])), Size: size, Host: bytes}
	d.buffers = append(d.buffers, b)
	return b, nil
}

// Free implements device.Device.
func (d *Device) Free(b device.Buffer) error {
	d.buffers = slices.DeleteFunc(d.buffers, func(other device.Buffer) bool { return other.Addr == b.Addr })
	return unix.Munmap(b.Host)
}

// NewStream implements device.Device.
func (d *Device) NewStream(string) device.Stream { return stream{d} }

// NewEvent implements device.Device.
func (*Device) NewEvent() device.Event { return event{} }

// Close implements device.Device. The caller frees its buffers.
func (*Device) Close() error { return nil }

func (d *Device) onHost(t device.Tensor) bool {
	return slices.ContainsFunc(d.buffers, func(b device.Buffer) bool {
		return b.Memory == device.Pinned && b.Addr <= t.Addr && t.Addr < b.Addr+device.Addr(b.Size)
	})
}

func (d *Device) run(op device.Op) {
	if d.Observe != nil {
		d.Observe(op)
	}
	switch op := op.(type) {
	case *device.Embed:
		d.Counts.Passes++
	case *device.Copy:
		if d.onHost(op.Src) {
			d.Counts.Uploaded += op.Src.Bytes()
		} else if d.onHost(op.Dst) {
			d.Counts.Downloaded += op.Src.Bytes()
		}
		if op.Src.Type == device.F64 || op.Src.Addr == d.draws {
			op.Reference()
		}
	case *device.Sample:
		d.sample(op)
	case *sum:
		op.run()
	}
}

func (d *Device) sample(op *device.Sample) {
	d.draws = op.Token.Addr
	tokens := op.Token.I32()
	for row := range tokens {
		tokens[row] = int32(d.random.IntN(d.replies.Vocab))
		if d.random.IntN(d.replies.MeanLength) == 0 {
			tokens[row] = d.replies.Stop
		}
	}
}

type stream struct{ device *Device }

func (s stream) Launch(op device.Op) { s.LaunchAll([]device.Op{op}) }

func (s stream) LaunchAll(ops []device.Op) {
	s.device.Counts.Launches++
	s.device.busy = true
	for _, op := range ops {
		s.device.run(op)
	}
}

func (stream) Record(device.Event) {}

func (stream) Wait(device.Event) {}

func (s stream) Sync() error {
	if s.device.busy {
		s.device.Counts.RoundTrips++
	}
	s.device.busy = false
	return nil
}

type event struct{}

func (event) Done() bool { return true }
