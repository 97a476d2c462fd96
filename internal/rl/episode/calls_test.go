package episode

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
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
			c := &decode.Call{Prompt: prompt, Reply: decode.Reply{IDs: randomTokens(r, 1+r.IntN(3), 2)}}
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
	for i, e := range episodes {
		for k, b := range e.Branches() {
			c := rollout.Completion{IDs: b.IDs, LogProbs: make([]float32, len(b.IDs)), Episode: i, Branch: k}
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

// history describes what an agent's prompts keep of its earlier turns.
type history struct {
	task, answer   int // tokens
	turns          int
	keepsReasoning bool
}

// tenCalls draws an episode whose reasoning and observations have about 150 tokens each.
func (h history) tenCalls(r *rand.Rand, task []int32) (calls []*decode.Call) {
	var turns [][]int32
	for range 10 {
		prompt := slices.Concat(task, slices.Concat(turns[max(len(turns)-h.turns, 0):]...))
		reply := randomTokens(r, 75+r.IntN(150)+h.answer, 1000)
		calls = append(calls, &decode.Call{Prompt: prompt, Reply: decode.Reply{IDs: reply}})
		if !h.keepsReasoning {
			reply = reply[len(reply)-h.answer:]
		}
		turns = append(turns, slices.Concat(reply, randomTokens(r, 110+r.IntN(100), 1000)))
	}
	return calls
}

func TestBranchesShareRowsAtTwiceTheLongestCall(t *testing.T) {
	for name, h := range map[string]history{
		"reasoning returned": {task: 767, answer: 66, turns: 10, keepsReasoning: true},
		"reasoning dropped":  {task: 767, answer: 66, turns: 10},
		"user observations":  {task: 507, answer: 43, turns: 10},
		"last three turns":   {task: 507, answer: 43, turns: 3},
	} {
		r := rand.New(rand.NewPCG(3, 4))
		task := randomTokens(r, h.task, 1000)
		episodes := make([]Episode, 8)
		longest, sampled := 0, 0
		for i := range episodes {
			calls := h.tenCalls(r, task)
			for _, c := range calls {
				longest = max(longest, len(c.Prompt)+len(c.Reply.IDs))
				sampled += len(c.Reply.IDs)
			}
			episodes[i].SetCalls(calls)
		}
		g, rows := groupOf(episodes...), 0
		batches := pack(t, g, 2*longest)
		if bound := rollout.MaxSequences(1, len(g.Completions), 1, longest, 2*longest); len(batches) > bound {
			t.Errorf("%s: %d sequences exceed the planned %d", name, len(batches), bound)
		}
		for _, m := range batches {
			rows += int(m.End[0])
		}
		tree := g.MaskedTreeRows() + sampled
		t.Logf("%s: %d rows in %d sequences for a tree of %d", name, rows, len(batches), tree)
		if rows < tree*99/100 || rows > tree*13/10 {
			t.Errorf("%s: want 1 to 1.3 times the tree's rows", name)
		}
	}
}
