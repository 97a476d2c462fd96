package task

import (
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// BestConstant returns the accuracy of the best constant reply on those of prompts that have an answer.
func (s *Scorer) BestConstant(prompts []*data.Prompt) float64 {
	want := s.wanted(prompts)
	return float64(score.BestConstant(want)) / float64(max(len(want), 1))
}
