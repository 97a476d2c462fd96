// Package selftest checks a GPU before training: it runs a small case of each kind of operation
// and collective in a plan, and compares the results with known ones.
//
// It must run before the engine is created. It frees its memory, and leaves its stream to the engine.
package selftest

import (
	"errors"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// Result is the outcome of the checks on one rank.
type Result struct {
	Checks     int
	Mismatches []Mismatch
	Untested   []string // variants of the plan's operations for which there is no case that the device supports
}

// Mismatch is a check that failed.
type Mismatch struct {
	Operation string // such as "Attention in bf16"
	Detail    string // one line
}

func (r *Result) add(operation string, mismatch error) {
	r.Checks++
	if mismatch != nil {
		detail, _, _ := strings.Cut(mismatch.Error(), "\n") // the first wrong operand
		r.Mismatches = append(r.Mismatches, Mismatch{operation, detail})
	}
}

// recycler is a device that can hand an idle stream to the next NewStream of the same name.
type recycler interface{ Recycle(device.Stream) }

// workspace is a stream, a device buffer and a pinned host buffer of the same size.
type workspace struct {
	stream      device.Stream
	local, host device.Buffer
}

// withWorkspace calls f with buffers of size bytes. Its stream is the one on which the engine will
// compute, because each further stream would keep a cuBLAS workspace that no plan accounts for.
func withWorkspace(dev device.Device, size int64, f func(*workspace) error) (err error) {
	w := &workspace{stream: dev.NewStream(fsdp.Computing.String())}
	if w.local, err = dev.Alloc(size, device.Local); err != nil {
		return fmt.Errorf("allocating memory: %w", err)
	}
	defer func() { err = errors.Join(err, dev.Free(w.local)) }()
	if w.host, err = dev.Alloc(size, device.Pinned); err != nil {
		return fmt.Errorf("allocating memory: %w", err)
	}
	defer func() { err = errors.Join(err, dev.Free(w.host)) }()
	if err := f(w); err != nil {
		return err
	}
	if r, ok := dev.(recycler); ok {
		r.Recycle(w.stream)
	}
	return nil
}

// run uploads the first size bytes of the host buffer, runs ops, and downloads the same bytes.
func (w *workspace) run(size int64, ops ...device.Op) error {
	n := (size + 3) / 4
	host, local := w.host.In(device.I32, 0, n), w.local.In(device.I32, 0, n)
	w.stream.Launch(&device.Copy{Src: host, Dst: local, N: int(n)})
	for _, op := range ops {
		w.stream.Launch(op)
	}
	w.stream.Launch(&device.Copy{Src: local, Dst: host, N: int(n)})
	return w.stream.Sync()
}
