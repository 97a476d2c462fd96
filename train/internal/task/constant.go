package task

import (
	"github.com/gofsdp/gofsdp/data"
)

// BestConstant returns the accuracy of the best constant reply on those of prompts that have an answer.
func (s *Scorer) BestConstant(prompts []*data.Prompt) float64 {
	counts, answered, best := map[string]int{}, 0, 0
	for _, p := range prompts {
		if i, ok := s.index[p]; ok {
			key := s.task.examples[i].want.Key()
			counts[key]++
			answered, best = answered+1, max(best, counts[key])
		}
	}
	return float64(best) / float64(max(answered, 1))
}
