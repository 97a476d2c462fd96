package draft

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// generate starts a sequence in a slot, and observes its reply.
func generate(x *Index, slot int, prompt []int32, reply ...int32) []int32 {
	x.Start(slot, prompt)
	tokens := slices.Clone(prompt)
	for _, id := range reply {
		tokens = append(tokens, id)
		x.Observe(slot, tokens)
	}
	return tokens
}

func TestProposeContinuesTheBestMatch(t *testing.T) {
	type text struct{ prompt, reply []int32 }
	for _, c := range []struct {
		name  string
		texts []text // the last one is continued
		want  []int32
	}{
		{"nothing", []text{{[]int32{1, 2, 3}, nil}}, nil},
		{"prompt", []text{{[]int32{1, 2, 3, 4, 5, 6, 7, 8, 9}, []int32{1}}}, []int32{2, 3, 4, 5, 6, 7, 8}},
		{"own reply", []text{{[]int32{9}, []int32{1, 2, 1}}}, []int32{2, 1, 2, 1, 2, 1, 2}},
		{"other prompt's reply", []text{{[]int32{8}, []int32{1, 2, 3}}, {[]int32{9}, []int32{1}}}, []int32{2, 3}},
		{"longest match", []text{{[]int32{1, 2, 3}, nil}, {[]int32{5, 2, 4}, nil}, {[]int32{9}, []int32{1, 2}}}, []int32{3}},
		{"sibling first", []text{{[]int32{9}, []int32{5, 1, 2}}, {[]int32{8}, []int32{1, 3}}, {[]int32{9}, []int32{1}}}, []int32{2}},
		{"majority", []text{{[]int32{5, 1, 2}, nil}, {[]int32{6, 1, 2}, nil}, {[]int32{7, 1, 3}, nil}, {[]int32{1}, nil}}, []int32{2}},
	} {
		x := NewIndex(len(c.texts), 1000)
		var tokens, got []int32
		for slot, text := range c.texts {
			tokens = generate(x, slot, text.prompt, text.reply...)
		}
		previous := float32(1)
		for _, token := range x.Propose(nil, len(c.texts)-1, tokens, 0) {
			if !(0 < token.Probability && token.Probability < previous) {
				t.Errorf("%s: the probability %v follows %v", c.name, token.Probability, previous)
			}
			got = append(got, token.ID)
			previous = token.Probability
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: proposed %v, want %v", c.name, got, c.want)
		}
	}
}

// In uniform text of n symbols, any proposal is right with probability 1/n, whatever the priors say.
func TestProbabilitiesFollowAcceptance(t *testing.T) {
	for _, symbols := range []int32{1, 2, 10} {
		r, x := rand.New(rand.NewPCG(1, 2)), NewIndex(1, 4000)
		tokens := generate(x, 0, []int32{0})
		var mean float32
		for i := range 4000 {
			tokens = append(tokens, r.Int32N(symbols))
			x.Observe(0, tokens)
			if i >= 3000 {
				mean += x.Propose(nil, 0, tokens, 0)[0].Probability / 1000
			}
		}
		if want := 1 / float32(symbols); mean < want-0.04 || mean > want+0.04 {
			t.Errorf("%d symbols: the mean probability is %v, want %v", symbols, mean, want)
		}
		if got := x.Propose(nil, 0, tokens, 0.9); (len(got) > 0) != (symbols == 1) {
			t.Errorf("%d symbols: proposed %v with a probability of at least 0.9", symbols, got)
		}
	}
}
