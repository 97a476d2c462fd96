package reward

import (
	"context"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/internal/rl/pyworker"
)

// AdvantagesKey is the config key of the user's function for advantages.
const AdvantagesKey = "train.grpo.advantages"

// Scored is a completion with all that is known about it before training. NaN stands for None.
type Scored struct {
	Completion
	Reward     float64   // the weighted sum
	ByFunction []float64 // in the order of Set.Names
	Advantage  float64   // the built-in one

	// By token of IDs. Masked marks those that were not sampled, and may be nil.
	LogProbs, Entropies []float32
	Masked              []bool
	Calls               []int // the number of each token's call or turn; nil for a single one
}

// groupArguments are what the function gets besides a reward's arguments. Each list has an entry per completion.
type groupArguments struct {
	Rewards    []*float64            `json:"rewards"`
	ByFunction map[string][]*float64 `json:"rewards_by_function"`
	Advantages []float64             `json:"advantages"`
	LogProbs   [][]float32           `json:"logprobs"`
	Entropies  [][]float32           `json:"entropies"`
	Mask       [][]int               `json:"completion_mask"`
	Calls      [][]int               `json:"calls"`
}

func (g *groupArguments) add(c Scored, names []string) {
	g.Rewards = append(g.Rewards, orNone(c.Reward))
	for f, name := range names {
		g.ByFunction[name] = append(g.ByFunction[name], orNone(c.ByFunction[f]))
	}
	g.Advantages = append(g.Advantages, c.Advantage)
	logProbs := make([]float32, len(c.IDs))
	entropies := make([]float32, len(c.IDs))
	mask := make([]int, len(c.IDs))
	for i := range mask {
		if c.Masked == nil || !c.Masked[i] {
			logProbs[i] = c.LogProbs[i]
			entropies[i] = c.Entropies[i]
			mask[i] = 1
		}
	}
	g.LogProbs = append(g.LogProbs, logProbs)
	g.Entropies = append(g.Entropies, entropies)
	g.Mask = append(g.Mask, mask)
	calls := make([]int, len(c.IDs))
	copy(calls, c.Calls)
	g.Calls = append(g.Calls, calls)
}

func orNone(x float64) *float64 {
	if math.IsNaN(x) {
		return nil
	}
	return &x
}

func (s *Set) loadAdvantages(ctx context.Context) error {
	entry := s.options.Advantages
	if entry == "" {
		return nil
	}
	_, err := s.load(ctx, entry, func(r loadRequest) pyworker.Request { return loadAdvantagesRequest{r} })
	return err
}

// Advantages calls the user's function on one group, and returns each token's advantage, with 0 for masked tokens,
// and what the function passed to log_metric. The group may have any size, and its members different prompts. Only seed
// seeds Python's generators, so that the rank does not matter. step is the number of completed updates.
func (s *Set) Advantages(ctx context.Context, step int, seed uint64, group []Scored) ([][]float32, Logged, error) {
	if len(group) == 0 {
		return nil, nil, nil
	}
	o := s.options
	r := advantagesRequest{
		Function: o.Advantages, Seed: seed, Rank: o.Rank, Step: step, Run: s.run,
		Group: groupArguments{ByFunction: map[string][]*float64{}}, SequenceRatios: o.SequenceRatios,
	}
	names := s.Names()
	for _, c := range group {
		r.Batch = append(r.Batch, c.Completion)
		r.Group.add(c, names)
	}
	var result struct {
		Advantages [][]float32
		Logged     Logged
		Warning    string
	}
	err := s.callPython(ctx, r, pyworker.Limit{Timeout: o.Timeout}, &result)
	if i, ok := failedIndex(err); ok {
		r.Batch = r.Batch[i : i+1]
	}
	if err != nil {
		return nil, nil, fmt.Errorf("the advantages function %s failed on %s: %w", o.Advantages, describeRows(r.Batch), err)
	}
	s.logWarning(o.Advantages, result.Warning)
	return result.Advantages, result.Logged, nil
}
