package rollout

import "slices"

// CompactGroup is a Group for transfer. It has the tokens that consecutive completions share once, and no values for masked ones.
type CompactGroup struct {
	Prompt      []int32
	Completions []CompactCompletion
}

// CompactCompletion has the IDs after the first Shared ones, and the LogProbs and Weights at the Sampled positions.
type CompactCompletion struct {
	Completion
	Shared  int
	Sampled []int32
}

// Compact needs the LogProbs of all completions.
func (g Group) Compact() CompactGroup {
	compact := CompactGroup{Prompt: g.Prompt}
	for i, c := range g.Completions {
		x := CompactCompletion{Completion: c, Shared: sharedTokens(g.Completions, i)}
		x.IDs = c.IDs[x.Shared:]
		x.LogProbs = unmasked(c.LogProbs, c.Masked)
		x.Weights = unmasked(c.Weights, c.Masked)
		x.Masked = nil
		for at, masked := range c.Masked {
			if !masked {
				x.Sampled = append(x.Sampled, int32(at))
			}
		}
		compact.Completions = append(compact.Completions, x)
	}
	return compact
}

// Expand reverses Compact. Masked tokens get zeros.
func (compact CompactGroup) Expand() Group {
	g := Group{Prompt: compact.Prompt}
	var previous []int32
	for _, x := range compact.Completions {
		c := x.Completion
		c.IDs = slices.Concat(previous[:x.Shared], x.IDs)
		previous = c.IDs
		if len(x.Weights) < len(c.IDs) {
			c.LogProbs = make([]float32, len(c.IDs))
			c.Weights = make([]float32, len(c.IDs))
			c.Masked = slices.Repeat([]bool{true}, len(c.IDs))
			for k, at := range x.Sampled {
				c.LogProbs[at] = x.LogProbs[k]
				c.Weights[at] = x.Weights[k]
				c.Masked[at] = false
			}
		}
		g.Completions = append(g.Completions, c)
	}
	return g
}

// MaskedTreeRows is MaskedRows for the branches of episodes, whose shared tokens it counts once.
func (g Group) MaskedTreeRows() (n int) {
	sorted := slices.SortedFunc(slices.Values(g.Completions), func(a, b Completion) int { return slices.Compare(a.IDs, b.IDs) })
	for i, c := range sorted {
		if i == 0 {
			n = len(g.Prompt) - 1
		}
		for at := sharedTokens(sorted, i); at < len(c.Masked); at++ {
			if c.Masked[at] {
				n++
			}
		}
	}
	return n
}
