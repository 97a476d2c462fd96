package episode

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/rollout"
)

func randomTokens(r *rand.Rand, n, vocab int) (ids []int32) {
	for range n {
		ids = append(ids, int32(r.IntN(vocab)))
	}
	return ids
}

func TestBranchesTrainEachTokenOnceAfterItsPrompt(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var calls []*decode.Call
		contexts := [][]int32{{7}}
		for range 1 + r.IntN(8) {
			prompt := contexts[r.IntN(len(contexts))]
			prompt = slices.Concat(prompt[:max(len(prompt)-r.IntN(2), 1)], randomTokens(r, r.IntN(3), 2))
			c := &decode.Call{Request: decode.Request{Prompt: prompt}, Reply: decode.Reply{IDs: randomTokens(r, 1+r.IntN(3), 2)}}
			calls = append(calls, c)
			contexts = append(contexts, slices.Concat(prompt, c.Reply.IDs))
		}
		var e, shuffled Episode
		e.SetCalls(calls)
		counts, callOf := make([]int, len(e.IDs)), e.CallOfTokens()
		for _, b := range e.Branches() {
			for at, token := range b.Sampled {
				if token < 0 {
					continue
				}
				counts[token]++
				want := slices.Concat(calls[callOf[token]].Prompt, e.IDs[e.ModelCalls[callOf[token]].From:token+1])
				if got := slices.Concat(b.Prompt, b.IDs[:at+1]); !slices.Equal(got, want) {
					t.Fatalf("a token trains as the end of %v, want %v", got, want)
				}
			}
		}
		r.Shuffle(len(calls), reflect.Swapper(calls))
		shuffled.SetCalls(calls)
		if slices.Min(counts) != 1 || slices.Max(counts) != 1 || !reflect.DeepEqual(groupOf(e), groupOf(shuffled)) {
			t.Fatalf("the tokens count %v times, or the order matters: %v and %v", counts, groupOf(e), groupOf(shuffled))
		}
		if g := groupOf(e); !reflect.DeepEqual(pack(t, g, 64), pack(t, g.Compact().Expand(), 64)) {
			t.Fatalf("%v changes in transfer", g)
		}
	}
}

// groupOf gives each sampled token the weight 1.
func groupOf(episodes ...Episode) rollout.Group {
	var prompts [][]int32
	var completions []rollout.Completion
	for _, e := range episodes {
		for _, b := range e.Branches() {
			c := rollout.Completion{IDs: b.IDs, LogProbs: make([]float32, len(b.IDs))}
			for _, token := range b.Sampled {
				c.Masked = append(c.Masked, token < 0)
				c.Weights = append(c.Weights, float32(min(token+1, 1)))
			}
			prompts = append(prompts, b.Prompt)
			completions = append(completions, c)
		}
	}
	return rollout.NewGroup(prompts, completions)
}

func pack(t *testing.T, g rollout.Group, seqLen int) []rollout.MicroBatch {
	batches, err := rollout.PackOwn(&fsdp.Options{Seqs: 1, SeqLen: seqLen}, [][]rollout.Group{{g}})
	if err != nil {
		t.Fatal(err)
	}
	return batches
}

// In ten turns, the history keeps only the end of each reply, as it does without the reasoning.
func TestBranchesShareRowsAtTwiceTheLongestCall(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	task := randomTokens(r, 500, 1000)
	episodes := make([]Episode, 8)
	longest, sampled := 0, 0
	for i := range episodes {
		var calls []*decode.Call
		for prompt := task; len(calls) < 10; prompt = slices.Concat(prompt, randomTokens(r, 150+r.IntN(100), 1000)) {
			reply := randomTokens(r, 100+r.IntN(200), 1000)
			calls = append(calls, &decode.Call{Request: decode.Request{Prompt: prompt}, Reply: decode.Reply{IDs: reply}})
			longest = max(longest, len(prompt)+len(reply))
			sampled += len(reply)
		}
		episodes[i].SetCalls(calls)
	}
	g, rows := groupOf(episodes...), 0
	for _, m := range pack(t, g, 2*longest) {
		rows += int(m.End[0])
	}
	tree := g.MaskedTreeRows() + sampled
	t.Logf("%d rows for a tree of %d", rows, tree)
	if rows < tree*99/100 || rows > tree*3/2 {
		t.Fail()
	}
}
