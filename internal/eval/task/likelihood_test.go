package task

import (
	"math"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// nestingDepth returns the recurrent states that the engine needs for the sequences.
func nestingDepth(sequences [][]candidate, seqLen int) (depth int) {
	for _, sequence := range sequences {
		p := pack.NewPack(seqLen)
		p.End = make([]int32, seqLen)
		p.Pad(0, 0)
		write(p, sequence)
		depth = max(depth, rowtree.Link(make([]int32, seqLen*rowtree.Columns), p.Start, p.End))
	}
	return depth
}

func TestPackLimitsNestingDepth(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for trial := range 100 {
		task, seqLen := &Task{examples: make([]example, 1+r.IntN(60))}, 24+r.IntN(600)
		for i := range task.examples {
			x := &task.examples[i]
			for range 1 + r.IntN(20) {
				x.PromptIDs = append(x.PromptIDs, max(r.Int32N(10)-7, 0))
			}
			for range 1 + r.IntN(3) {
				x.choices = append(x.choices, choice{ids: make([]int32, 1+r.IntN(3))})
			}
		}
		unlimited := task.pack(seqLen, math.MaxInt)
		needed := nestingDepth(unlimited, seqLen)
		for limit := range needed {
			if got := nestingDepth(task.pack(seqLen, limit), seqLen); got > limit {
				t.Fatalf("trial %d: depth %d with a limit of %d", trial, got, limit)
			}
		}
		if !reflect.DeepEqual(task.pack(seqLen, needed), unlimited) {
			t.Fatalf("trial %d: a sufficient limit of %d changes the packing", trial, needed)
		}
	}
}
