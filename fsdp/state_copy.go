package fsdp

import (
	"errors"
	"fmt"
	"sync"

	"github.com/gofsdp/gofsdp/device"
)

// StateCopy holds a rank's Exclusive ranges of all states in pinned host memory, so that
// they can be saved while training continues.
type StateCopy struct {
	engine *Engine
	copies []device.Copy
	ranges map[string]*[numStates]device.Tensor // by parameter and State

	mu     sync.Mutex // keeps Close from unmapping the buffer under Read
	buffer device.Buffer
}

// NewStateCopy allocates a copy, which must be closed before the device. Call it between steps.
func (e *Engine) NewStateCopy() (_ *StateCopy, err error) {
	c := &StateCopy{engine: e, ranges: map[string]*[numStates]device.Tensor{}}
	params := e.Plan.Trainable()
	states := e.Plan.States()
	total := int64(0)
	for _, p := range params {
		_, n := e.Exclusive(p.Name)
		total += int64(n) * int64(len(states))
	}
	if c.buffer, err = e.dev.Alloc(max(total, 1)*device.F32.Size(), device.Pinned); err != nil {
		return nil, fmt.Errorf("fsdp: allocating a copy of the optimizer state: %w", err)
	}
	var offset int64
	for _, p := range params {
		first, n := e.Exclusive(p.Name)
		if n == 0 {
			continue
		}
		c.ranges[p.Name] = new([numStates]device.Tensor)
		for _, s := range states {
			src := e.at(e.owned(s, p.Name, first, n))
			dst := c.buffer.In(src.Type, offset, int64(n))
			c.copies = append(c.copies, device.Copy{Src: src, Dst: dst, N: n})
			c.ranges[p.Name][s], offset = dst, offset+int64(n)*device.F32.Size()
		}
	}
	return c, nil
}

// Capture copies the engine's current state. It must not overlap a step or a Read.
func (c *StateCopy) Capture() error {
	q := c.engine.queues[Computing]
	for i, x := range c.copies {
		if c.engine.onHost(x.Src) && x.Src.Type == device.F32 {
			copy(x.Dst.F32(), x.Src.F32()) // Go's large copies bypass the cache
		} else {
			q.Launch(&c.copies[i])
		}
	}
	return q.Sync()
}

// Read is Engine.ReadState for the captured state. Any goroutine may call it.
func (c *StateCopy) Read(s State, param string, first int, dst []float32) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ranges == nil {
		return errors.New("fsdp: the state copy is closed")
	}
	start, _ := c.engine.Exclusive(param)
	widen(dst, c.ranges[param][s].Slice(int64(first-start), int64(len(dst))))
	return nil
}

// Close frees the copy. Later calls of Read fail.
func (c *StateCopy) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ranges = nil
	return c.engine.dev.Free(c.buffer)
}
