package bench

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
)

// trainer runs benchmark training steps on an engine, cycling through rows of tokens. Each
// sequence is one document, and no target is masked.
type trainer struct {
	engine  *fsdp.Engine
	rows    rows
	stepper fsdp.Stepper
	lr      float64
	batch   fsdp.Batch
	steps   int     // completed steps
	loss    float64 // loss of the last step, in nats per target token over all ranks
}

// newTrainer returns a trainer whose steps have one micro-batch of random tokens, the same
// for every rank and step.
func newTrainer(e *fsdp.Engine) *trainer {
	return newTrainerOn(e, randomRows(e.Plan.Seqs, e.Plan.SeqLen, e.Plan.Model.Vocab), 1, 1e-4, 1)
}

func newTrainerOn(e *fsdp.Engine, r rows, micros int, lr, clip float64) *trainer {
	n := e.Plan.Seqs * e.Plan.SeqLen
	b := fsdp.Batch{IDs: make([]int32, n), Targets: make([]int32, n), Start: make([]int32, n), Pos: make([]int32, n)}
	for i := range n {
		b.Pos[i] = int32(i % e.Plan.SeqLen)
	}
	t := &trainer{engine: e, rows: r, lr: lr, batch: b}
	t.stepper = fsdp.Stepper{Engine: e, MicroBatches: micros, Clip: clip, Batch: t.read}
	t.read(0, 0)
	return t
}

// read fills the batch with this rank's micro-batch m of a step.
func (t *trainer) read(step, m int) fsdp.Batch {
	p := t.engine.Plan
	first := ((step*t.stepper.MicroBatches+m)*p.Mesh.Size() + p.Rank) * p.Seqs
	for s := range p.Seqs {
		row, at := t.rows.row(first+s), s*p.SeqLen
		copy(t.batch.IDs[at:at+p.SeqLen], row)
		copy(t.batch.Targets[at:at+p.SeqLen], row[1:])
	}
	return t.batch
}

// step runs a training step and returns its duration in seconds.
func (t *trainer) step() (float64, error) {
	began := time.Now()
	all, err := t.stepper.Run(t.steps, t.stepper.MicroBatches*t.engine.Plan.Mesh.Size()*len(t.batch.IDs), t.lr, false)
	if err != nil {
		return 0, fmt.Errorf("bench: step %d: %w", t.steps+1, err)
	}
	t.steps, t.loss = t.steps+1, all.Loss
	return time.Since(began).Seconds(), nil
}

// decode prefills all but one position of the KV cache, calls last, and returns the
// seconds taken to decode the final token.
func (t *trainer) decode(last func()) (float64, error) {
	d := t.engine.Plan.Decoding
	t.engine.Forget()
	prompt := make([][]int32, d.Seqs)
	for i := range prompt {
		prompt[i] = t.batch.IDs[:d.CacheLen-1]
	}
	if _, err := t.engine.Extend(prompt); err != nil {
		return 0, err
	}
	for i := range prompt {
		prompt[i] = t.batch.IDs[:1]
	}
	last()
	began := time.Now()
	_, err := t.engine.Extend(prompt)
	return time.Since(began).Seconds(), err
}

// measureSteps times training steps, and measures peak FLOP/s before and after each one.
// threads is the device's thread count, or 0 for a GPU.
func measureSteps(ctx context.Context, t *trainer, g gauge, threads, steps int) (Step, error) {
	var seconds, tokens, peaks, shares, onCPU, onCores []float64
	p := t.engine.Plan
	rows := float64(p.Seqs * p.SeqLen)
	flops := rows * p.Model.FLOPsPerToken(p.SeqLen)
	before := g.peaks(rates{})
	peaks = append(peaks, before.peak(g.typ))
	for range steps {
		if err := ctx.Err(); err != nil {
			return Step{}, err
		}
		used := cpuSeconds()
		s, err := t.step()
		if err != nil {
			return Step{}, err
		}
		used = cpuSeconds() - used
		after := g.peaks(rates{})
		peaks = append(peaks, after.peak(g.typ))
		seconds, tokens = append(seconds, s), append(tokens, rows/s)
		shares = append(shares, flops/s/meanRates(before, after).peak(g.typ))
		if threads > 0 {
			used = max(used, 1e-6) / float64(threads) // a coarse CPU clock may report 0
			onCPU, onCores = append(onCPU, used/s), append(onCores, flops/used)
		}
		before = after
	}
	best := slices.Max(peaks)
	for i := range onCores {
		onCores[i] /= best
	}
	return Step{
		Seconds: SpreadOf(seconds), Tokens: SpreadOf(tokens), Peak: SpreadOf(peaks),
		Share: SpreadOf(shares), Cores: SpreadOf(onCPU), OnCores: SpreadOf(onCores),
	}, nil
}

// cpuSeconds returns this process's total user and system CPU time.
func cpuSeconds() float64 {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err) // getrusage fails only on invalid arguments
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()).Seconds()
}
