package task

import (
	"errors"
	"math/rand/v2"
	"slices"
)

// ErrNoRows is the error of New for an empty sequence.
var ErrNoRows = errors.New("the task has no rows")

// Len returns the number of examples.
func (t *Task) Len() int { return len(t.examples) }

// Keep reduces the task to a fixed random sample of n examples, in their order. The limits of replies stay.
func (t *Task) Keep(n int) {
	chosen := rand.New(rand.NewPCG(0, 0)).Perm(len(t.examples))[:n]
	slices.Sort(chosen)
	for to, from := range chosen {
		t.examples[to] = t.examples[from]
	}
	t.examples = t.examples[:n]
}
