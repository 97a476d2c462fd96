// Package losswatch detects training that damages a model while all numbers stay finite: an
// exploding loss, or the collapse of DPO's chosen answers. It also detects GRPO rewards that
// teach nothing. README.md states the rules.
package losswatch

import (
	"math"

	"github.com/gofsdp/gofsdp/internal/record"
)

// Losses are in nats per token.
const (
	// A loss is high above riseFactor times the normal loss plus a margin. The margin is at least
	// minMargin, and covers what outlierExamples unpredictable examples would add.
	riseFactor      = 1.5
	minMargin       = 1.0
	outlierExamples = 2
	// Small batches can each hold a rare mistake by chance, so high steps must add up to this many.
	streakOutliers = 12
	// No batch explains ceilingFactor times the initial loss, or that of a uniform guess.
	ceilingFactor = 4
	// A run has recovered at recoveryFactor times the normal loss plus recoveryMargin.
	recoveryFactor, recoveryMargin = 1.1, 0.25

	// Chosen answers have collapsed at twice the reference's loss plus collapseMargin, or after a rise of collapseRise.
	collapseMargin, collapseRise = 0.5, 2.0

	// A change must last for a tenth of the steps so far, within these limits, and for minExamples.
	minSteps, maxSteps, minExamples = 3, 50, 32
	maxBlockSteps                   = 256
	// The blocks of 1, 2 and 4 steps may hold only replay by chance, so they count as at least the initial loss.
	shortBlockSteps = 7
)

// Sample is the loss of one batch or evaluation.
type Sample struct {
	Step     int // updates that the weights have had
	Loss     float64
	Examples int // chats, pairs, or sequences of plain text
	// Reference is set with DPO: the reference model's loss on the same chosen answers.
	Reference float64
	Accuracy  float64 // of the rewards of pairs
}

// Watch follows the losses of one run. Its JSON is the state that a checkpoint keeps.
type Watch struct {
	Vocab int  `json:"-"`
	DPO   bool `json:"-"`
	Text  bool `json:"-"` // consecutive batches may come from one long document
	// NoReference is set for SimPO and ORPO. The run's initial loss then replaces Sample.Reference.
	NoReference bool `json:"-"`
	// Replay is set if a batch may hold only the model's own replies, whose loss is far below that of the other rows.
	Replay bool `json:"-"`

	Found       []record.Instability `json:"found,omitempty"`
	FromHeldOut bool                 `json:"from_held_out,omitempty"` // an evaluation found the last one, so only an evaluation ends it
	Level       level                `json:"level"`
	Streak      window               `json:"streak"` // of the steps that contradict the current verdict

	Start         float64 `json:"start,omitempty"`          // the held-out loss before training
	StartAccuracy float64 `json:"start_accuracy,omitempty"` // Sample.Accuracy before training
	Peak          float64 `json:"peak,omitempty"`           // the highest training loss
}

// window summarizes consecutive steps.
type window struct {
	Steps    int     `json:"steps"`
	Examples int     `json:"examples"`
	Sum      float64 `json:"sum"`
	Max      float64 `json:"max"`
}

func (w *window) add(s Sample) {
	*w = window{w.Steps + 1, w.Examples + s.Examples, w.Sum + s.Loss, max(w.Max, s.Loss)}
}

// level estimates the normal loss from blocks of 1, 2, 4 and more steps. It takes a block's highest
// loss, so noisy batches raise the limit, and keeps the best block, so a slow rise does not.
type level struct {
	Steps   int     `json:"steps"`
	Initial float64 `json:"initial"`
	Normal  float64 `json:"normal"`
	Limit   float64 `json:"limit"`
	Block   window  `json:"block"`
}

func (l *level) add(s Sample, uniform float64) {
	if l.Steps++; l.Steps == 1 {
		l.Initial = max(l.Initial, s.Loss)
	}
	l.Block.add(s)
	if 2*l.Block.Steps <= l.Steps && l.Block.Steps < maxBlockSteps {
		return
	}
	limit := riseFactor*l.Block.Max + max(minMargin, outlierExamples*uniform/float64(l.Block.Examples))
	if l.Limit == 0 || limit < l.Limit {
		l.Normal, l.Limit = l.Block.Max, limit
	}
	l.Block = window{}
}

// NewData forgets the normal loss, which says nothing about other data.
func (w *Watch) NewData() {
	w.Level, w.Streak = level{}, window{}
	w.Start, w.StartAccuracy = 0, 0
	w.Peak = 0
}

// Spike returns the highest training loss if that was far above the first, however briefly, and otherwise 0.
func (w *Watch) Spike() float64 {
	if w.Peak > max(2*w.Level.Initial, w.uniform()) {
		return w.Peak
	}
	return 0
}

func (w *Watch) uniform() float64 { return math.Log(float64(w.Vocab)) }
func (w *Watch) ceiling() float64 { return ceilingFactor * max(w.uniform(), w.Level.Initial) }

func (w *Watch) unstable() bool {
	return len(w.Found) > 0 && w.Found[len(w.Found)-1].RecoveredStep == 0
}

func (s Sample) usable() bool {
	return s.Examples > 0 && math.Abs(s.Loss)+math.Abs(s.Reference) <= math.MaxFloat32
}

func (w *Watch) reference(s Sample) float64 {
	if w.NoReference {
		return w.Level.Initial
	}
	return s.Reference
}

// collapsed halves its limit after a collapse, so that a loss just below the limit is no recovery.
func (w *Watch) collapsed(s Sample) bool {
	limit := min(w.reference(s)+collapseMargin, collapseRise)
	if w.unstable() {
		limit /= 2
	}
	return s.Loss-w.reference(s) > limit
}

// Train observes a training batch. It reports whether the last entry of Found began or ended.
func (w *Watch) Train(s Sample) bool {
	if !s.usable() {
		return false
	}
	w.Peak = max(w.Peak, s.Loss)
	usual := s
	if w.Replay && w.Level.Steps < shortBlockSteps {
		usual.Loss = max(s.Loss, w.Level.Initial)
	}
	w.Level.add(usual, w.uniform())
	high, extreme := w.collapsed(s), false
	if !w.DPO {
		extreme = s.Loss > w.ceiling()
		high = extreme || s.Loss > w.Level.Limit && (!w.Text || s.Loss > w.uniform()/2)
	}
	if high == w.unstable() || w.FromHeldOut {
		w.Streak = window{}
		return false
	}
	w.Streak.add(s)
	streak := w.Streak
	if !extreme && (streak.Examples < minExamples || streak.Steps < min(max(w.Level.Steps/10, minSteps), maxSteps)) {
		return false
	}
	mean := streak.Sum / float64(streak.Steps)
	if high && !extreme && !w.DPO && (mean-w.Level.Normal)*float64(streak.Examples) < streakOutliers*w.uniform() {
		return false
	}
	w.Streak = window{}
	if !high && !w.DPO && mean > recoveryFactor*w.Found[len(w.Found)-1].From+recoveryMargin {
		return false
	}
	s.Step -= streak.Steps - 1
	w.toggle(s)
	return true
}

// HeldOut is Train for an evaluation. Overfitting also raises a supervised loss, so only an extreme one counts.
func (w *Watch) HeldOut(s Sample) bool {
	if !s.usable() {
		return false
	}
	if w.Level.Steps == 0 {
		w.Level.Initial, w.Start = s.Loss, s.Loss
		w.StartAccuracy = s.Accuracy
	}
	high := w.DPO && w.collapsed(s) || !w.DPO && s.Loss > w.ceiling()
	if high == w.unstable() || !high && !w.FromHeldOut {
		return false
	}
	w.FromHeldOut, w.Streak = high, window{}
	w.toggle(s)
	return true
}

// toggle begins an instability, or ends the current one.
func (w *Watch) toggle(s Sample) {
	switch {
	case w.unstable():
		w.Found[len(w.Found)-1].RecoveredStep = s.Step
	case w.DPO:
		w.Found = append(w.Found, record.Instability{Kind: Collapsed, Step: s.Step, From: max(w.reference(s), 0), To: s.Loss})
	default:
		w.Found = append(w.Found, record.Instability{Kind: Exploded, Step: s.Step, From: w.Level.Normal, To: s.Loss})
	}
}
