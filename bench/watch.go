package bench

import (
	"context"
	"errors"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// profiler is a Device whose streams run operations synchronously and report each one's
// duration to onOp. On a CPU the duration includes the launch and the wait. Only one
// stream may be in use at a time.
type profiler struct {
	device.Device
	onOp func(op device.Op, seconds float64)
}

// NewStream implements device.Device.
func (w *profiler) NewStream(name string) device.Stream {
	return &profiledStream{Stream: w.Device.NewStream(name), w: w}
}

type profiledStream struct {
	device.Stream
	w   *profiler
	err error // first error since the last Sync
}

// Launch runs op and waits for it.
func (s *profiledStream) Launch(op device.Op) {
	if s.err != nil {
		return
	}
	var seconds float64
	if seconds, s.err = timeIn(s.Stream, func() { s.Stream.Launch(op) }); s.err == nil {
		s.w.onOp(op, seconds)
	}
}

// timeIn returns the seconds that s takes to finish the work that f launches. On a GPU
// this is device time, which excludes host overhead.
func timeIn(s device.Stream, f func()) (float64, error) {
	if t, ok := s.(TimedStream); ok {
		took, err := t.Time(f)
		return max(took.Seconds(), 1e-9), err // a coarse GPU timer may report 0
	}
	began := time.Now()
	f()
	err := s.Sync()
	return time.Since(began).Seconds(), err
}

// Sync implements device.Stream.
func (s *profiledStream) Sync() error {
	err := errors.Join(s.err, s.Stream.Sync())
	s.err = nil
	return err
}

// Watch profiles s.Watched training steps in s.Precisions[0], after warm warmup steps. It
// returns the times grouped by operation name, longest first, and blocks until it finishes
// or ctx is done.
func Watch(ctx context.Context, s Settings, warm int, open Open) (times []KindTimes, err error) {
	src, err := model.Resolve(s.Model)
	if err != nil {
		return nil, err
	}
	if err := train.CheckRows(s.Sequences, s.Length); err != nil {
		return nil, err
	}
	b, typ := &bench{Settings: s, ctx: ctx, config: src.Config, open: open}, s.Precisions[0]
	err = b.withDevice(s.Threads, func(dev device.Device, l Limits) (err error) {
		prof := &profiler{Device: dev, onOp: ignore}
		e, err := b.engine(b.options(typ, false), prof, new(Startup))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, e.Close()) }()
		t := newTrainer(e)
		g := gauge{l, typ, s.Reading / 2}
		step := newCollection(InStep)
		var before rates
		for i := range warm + s.Watched {
			if err := ctx.Err(); err != nil {
				return err
			}
			if i == warm {
				before, prof.onOp = g.all(), step.add
			}
			if _, err := t.step(); err != nil {
				return err
			}
			if i >= warm {
				after := g.all()
				step.endRun(meanRates(before, after))
				before = after
			}
		}
		times = step.times()
		return nil
	})
	return times, err
}
