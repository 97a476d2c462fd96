package fsdp

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

// longSharedPrompts returns prompts with a common prefix of more than one block of the CPU's attention.
// Two are identical, and the last one shares nothing.
func longSharedPrompts(vocab int) [][]int32 {
	r := rand.New(rand.NewPCG(3, 27))
	prefix := randomTokens(r, 130, vocab)
	after := func(tokens ...int32) []int32 { return slices.Concat(prefix, tokens) }
	return [][]int32{after(1), after(1, 2), after(2, 5, 6), after(2, 5, 6), after(3), randomTokens(r, 131, vocab)}
}

func longSharedOptions(typ device.DType) Options {
	o := Options{Model: twoBlocks(true), Type: typ, Decoding: Decoding{Seqs: 4, CacheLen: 140, Prefill: 8}}
	o.Model.MaxPositions = o.Decoding.CacheLen
	return o
}

func TestSharedAttentionIsBitIdenticalToSeparatePrompts(t *testing.T) {
	for _, c := range []struct {
		typ      device.DType
		sample   bool
		ranks    int
		strategy Strategy
	}{{device.F32, false, 1, NoShard}, {device.BF16, true, 1, NoShard}, {device.F32, true, 2, Pipeline}} {
		o := longSharedOptions(c.typ)
		o.Decoding.Sample = c.sample
		o.Mesh = Mesh{1, c.ranks}
		o.Strategy = c.strategy
		prompts := longSharedPrompts(o.Model.Vocab)
		want := separateLogits(t, o, prompts)
		world(t, o, nil, func(e *Engine) error {
			if err := fresh(e, 5); err != nil {
				return err
			}
			own := prompts[:len(prompts)-2*e.Plan.Rank]
			got, err := batchedLogits(e, own)
			if err == nil && !slices.EqualFunc(got, want[:len(own)], slices.Equal) {
				return fmt.Errorf("%+v: the logits differ from those of the prompts alone", c)
			}
			return err
		})
	}
}

func TestPromptsShareThePagesOfTheirPrefix(t *testing.T) {
	for _, sample := range []bool{false, true} {
		o := longSharedOptions(device.F32)
		o.Decoding.Sample = sample
		world(t, o, nil, func(e *Engine) error {
			if err := fresh(e, 5); err != nil {
				return err
			}
			// Each reply is its prompt's index, repeated until the cache is full.
			next := func(prompt int, _ []float32) (int32, bool) { return int32(10 + prompt), true }
			table, found := e.mail(e.Plan.gen.in.Pages).I32(), false
			err := e.Generate(longSharedPrompts(o.Model.Vocab)[:4], next, func() bool {
				found = found || table[0] == table[2] && table[0] == table[4] && table[0] == table[6] && table[1] != table[3]
				return true
			})
			if !found {
				t.Errorf("Sample %v: in no pass did all prompts have the same first page", sample)
			}
			return err
		})
	}
}
