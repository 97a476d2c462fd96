// Package sample lets a client estimate a large dataset from a bounded part of it. Under a context from With,
// package fetch registers large remote files instead of downloading them, and package data reads only the parts
// that Choose returns. A run never has such a context.
package sample

import (
	"context"
	"io"
	"math"
	"sync"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// Limits are sizes in stored bytes.
type Limits struct {
	Remote, Local int64 // larger data is sampled
	Sample        int64 // the rows of a dataset's sample
	Stream        int64 // the files of a dataset that may be streamed for its sample
}

// Default are the limits of the commands.
var Default = Limits{Remote: 256 << 20, Local: 1 << 30, Sample: 32 << 20, Stream: 4 << 30}

// Sampler has the remote files and the samples of one configuration. A nil Sampler samples nothing.
type Sampler struct {
	Limits
	maxRead int64 // for one dataset

	ctx      context.Context      // ends streaming, which outlasts the call of Choose
	log      func(string, ...any) // for warnings; may be nil
	progress func(string, ...any)
	warned   sync.Map // the warnings so far, since the data is opened many times

	mu      sync.Mutex
	remote  map[string]Remote
	samples map[[32]byte]Sample
	scale   Scale
}

// Remote is the contents of a remote file.
type Remote struct {
	Cached *io.SectionReader // keeps what it reads on disk
	Direct io.ReaderAt       // sends a request for each read
}

type (
	samplerKey struct{}
	// LimitsKey is the key of a context value of type Limits, which New then uses in place of Default. Tests set it.
	LimitsKey struct{}
)

// New returns a sampler that divides its budget among this many datasets. log, which may be nil,
// receives warnings and progress.
func New(ctx context.Context, datasets int, log func(string, ...any)) *Sampler {
	const maxShares = 16
	l, ok := ctx.Value(LimitsKey{}).(Limits)
	if !ok {
		l = Default
	}
	shares := int64(min(max(datasets, 1), maxShares))
	l.Sample /= (shares + 1) / 2
	s := &Sampler{
		Limits: l, maxRead: l.Remote * 3 / 4 / shares, ctx: ctx, log: log, progress: progress.Log(ctx, log),
		remote: map[string]Remote{}, samples: map[[32]byte]Sample{},
	}
	if s.progress == nil {
		s.progress = func(string, ...any) {}
	}
	return s
}

// Warn prints a warning about the files of a dataset. A client's sampler prints it once, also for a
// reading whose other lines are discarded. Without a sampler it goes to log, which may be nil.
func Warn(ctx context.Context, log func(string, ...any), warning string) {
	if s := From(ctx); s != nil {
		s.warn(warning)
	} else if log != nil {
		log("warning: %s", warning)
	}
}

func (s *Sampler) warn(warning string) {
	if _, repeated := s.warned.LoadOrStore(warning, true); !repeated && s.log != nil {
		s.log("warning: %s", warning)
	}
}

// With returns a context under which large data is sampled by s.
func With(ctx context.Context, s *Sampler) context.Context {
	return context.WithValue(ctx, samplerKey{}, s)
}

// From returns the sampler of ctx, or nil.
func From(ctx context.Context) *Sampler {
	s, _ := ctx.Value(samplerKey{}).(*Sampler)
	return s
}

// AddRemote makes the empty file at path stand for these contents.
func (s *Sampler) AddRemote(path string, contents Remote) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remote[path] = contents
}

// HasRemote reports whether AddRemote was called.
func (s *Sampler) HasRemote() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.remote) > 0
}

// RemoteAt returns the contents that a path stands for, or nil if it is an ordinary file.
func (s *Sampler) RemoteAt(path string) *io.SectionReader {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.remote[path].Cached
}

// Factor converts a count in a sample to an estimate for all data. Zero means that all data was read.
type Factor float64

// Times returns the estimate for a count of n.
func (f Factor) Times[T int | int64](n T) T {
	if f == 0 {
		return n
	}
	return T(math.Round(float64(f) * float64(n)))
}

// Scale has the factors of both splits, or is zero.
type Scale struct{ Train, HeldOut Factor }

// Sampled reports whether counts are estimates.
func (s Scale) Sampled() bool { return s != Scale{} }

// Total returns the estimate for the sum of both splits.
func (s Scale) Total[T int | int64](train, heldOut T) T {
	return s.Train.Times(train) + s.HeldOut.Times(heldOut)
}

// SetScale records the scale of the data that is being opened.
func (s *Sampler) SetScale(scale Scale) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scale = scale
}

// ScaleOf returns the scale of the data that was last opened under ctx.
func ScaleOf(ctx context.Context) Scale {
	s := From(ctx)
	if s == nil {
		return Scale{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.scale
}
