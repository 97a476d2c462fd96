package predict

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// A search says what it is doing after quietTime, and then once in each reportInterval.
const quietTime, reportInterval = 2 * time.Second, 10 * time.Second

// Builder builds the sketches and plans that searches compare, and remembers their memory and step time.
// The searches of one command share it, because they meet many of the same variants. What it remembers
// changes no result. It is safe for concurrent use.
type Builder struct {
	ctx context.Context
	log func(string, ...any)

	result atomic.Pointer[searchResult]

	mu         sync.Mutex
	known      map[buildKey]measurement
	built      Counts
	nextReport time.Time
}

// Counts has a number of sketches and of full plans.
type Counts struct {
	Sketches int `json:"sketches"`
	Plans    int `json:"plans"`
}

// of returns the count of one kind.
func (c *Counts) of(full bool) *int {
	if full {
		return &c.Plans
	}
	return &c.Sketches
}

// NewBuilder returns a Builder whose searches tick ctx's watchdog and end with ctx.
// log receives the progress of a long search, and may be nil.
func NewBuilder(ctx context.Context, log func(string, ...any)) *Builder {
	return &Builder{ctx: ctx, log: log, known: map[buildKey]measurement{}}
}

// Built returns how many sketches and plans all searches so far have built.
func (b *Builder) Built() Counts {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.built
}

// variant identifies a combination of the settings that a search changes.
type variant struct {
	strategy                                          fsdp.Strategy
	mesh                                              fsdp.Mesh
	decoding                                          fsdp.Decoding
	seqs, headRows, prefetch                          int
	recompute                                         fsdp.Recompute
	offload                                           fsdp.Offload
	keepWeights, keepStepWeights, lateReduce, overlap bool
	recomputeBlocks, keepAttention                    int
	offloadActivations, spreadBlocks                  bool
}

func variantOf(o fsdp.Options) variant {
	return variant{
		o.Strategy, o.Mesh, o.Decoding,
		o.Seqs, o.HeadRows, o.Prefetch, o.Recompute, o.Offload, o.KeepWeights, o.KeepStepWeights, o.LateReduce, o.Overlap,
		o.RecomputeBlocks, o.KeepAttention, o.OffloadActivations, o.SpreadBlocks,
	}
}

type buildKey struct {
	problem [sha256.Size]byte // see Search.digest
	variant
	full, slowHostLink bool
}

// digest identifies all that a measurement depends on besides its variant.
func (s Search) digest() ([sha256.Size]byte, error) {
	hash := sha256.New()
	err := json.NewEncoder(hash).Encode([]any{s.Base, s.Hardware, s.RanksPerNode, s.rankedWorkload()})
	return [sha256.Size]byte(hash.Sum(nil)), err
}

// measurement is what a tuner needs to know of a sketch or a plan.
type measurement struct {
	plan                 *fsdp.Plan
	prediction, cautious Prediction // of training; see Candidate
	state                stateBytes
	// generationBytes is the transient local memory that a full plan needs for generation, or 0 if training needs more.
	generationBytes int64
}

// measure builds o in full or as a sketch, and predicts its training step. If the builder has done that
// before, it builds nothing. Only a full plan that was built by this call has its programs.
func (s Search) measure(o fsdp.Options, full bool) (measurement, error) {
	b, key := s.Builder, buildKey{s.problem, variantOf(o), full, s.distrustsHostLink(&o)}
	b.mu.Lock()
	m, ok := b.known[key]
	b.mu.Unlock()
	if ok {
		m.plan = withoutPrograms(m.plan) // a copy, which restorePrograms may change
		return m, nil
	}
	level := trainingSketch
	if full {
		level = fullPlan
	} else if o.Seqs*o.SeqLen < o.Decoding.Seqs*o.Decoding.Prefill { // a prefill pass may need more memory than training
		level = wholeSketch
	}
	p, err := s.build(o, level)
	if err != nil {
		return m, err
	}
	training := func(hw hardware.Profile) Prediction {
		model := s.rankedWorkload().model(p, hw, s.RanksPerNode)
		model.meanSizeOnly = true // which is quicker, and enough for a ranking
		return model.step(p.Stages())
	}
	m = measurement{plan: withoutPrograms(p), prediction: training(s.Hardware), state: stateOf(p)}
	m.cautious = m.prediction
	if key.slowHostLink {
		m.cautious = training(withSlowHostLink(s.Hardware))
	}
	if full {
		m.generationBytes = generationBytes(p)
	}
	b.mu.Lock()
	b.known[key] = m
	b.mu.Unlock()
	m.plan = withoutPrograms(p)
	if full {
		m.plan = p
	}
	return m, nil
}

// withoutPrograms returns a plan with only the options and the memory of p. A large model's programs take tens of megabytes.
func withoutPrograms(p *fsdp.Plan) *fsdp.Plan {
	return &fsdp.Plan{Options: p.Options, Arenas: p.Arenas}
}

// detail is how much of a plan is built.
type detail int

const (
	trainingSketch detail = iota
	wholeSketch
	fullPlan
)

var buildFunctions = [...]func(fsdp.Options) (*fsdp.Plan, error){
	trainingSketch: fsdp.SketchTraining,
	wholeSketch:    fsdp.Sketch,
	fullPlan:       fsdp.FullestPlan,
}

// build is the only place where a search builds anything.
func (s Search) build(o fsdp.Options, level detail) (*fsdp.Plan, error) {
	b := s.Builder
	if err := b.ctx.Err(); err != nil {
		return nil, err
	}
	if last := b.result.Load(); level == fullPlan && last != nil && last.problem == s.problem && last.variant == variantOf(o) {
		return last.plan, nil
	}
	b.noteProgress(o, level == fullPlan)
	return buildFunctions[level](o)
}

// searchResult is the full plan that a search has chosen.
type searchResult struct {
	problem [sha256.Size]byte
	variant variant
	plan    *fsdp.Plan
}

// keepResult keeps the chosen plan with its programs, because the next search is likely to choose it too.
func (s Search) keepResult(p *fsdp.Plan) {
	s.Builder.result.Store(&searchResult{s.problem, variantOf(p.Options), p})
}

// beginSearch starts the time after which a search reports its progress.
func (b *Builder) beginSearch() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if next := time.Now().Add(quietTime); next.After(b.nextReport) {
		b.nextReport = next
	}
}

// noteProgress counts a build that begins, and reports it if that is due.
func (b *Builder) noteProgress(o fsdp.Options, full bool) {
	progress.Tick(b.ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.log != nil && progress.Due(b.nextReport) {
		b.log("searching for the fastest plan that fits: %s compared, now %s on a mesh of %v",
			text.Count(b.built.Sketches+b.built.Plans, "variant"), o.Strategy, o.Mesh)
		b.nextReport = time.Now().Add(reportInterval)
	}
	*b.built.of(full)++
}
