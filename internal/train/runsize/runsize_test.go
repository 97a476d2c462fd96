package runsize

import (
	"fmt"
	"strings"
	"testing"
)

func TestScheduleCheck(t *testing.T) {
	for s, want := range map[Schedule]string{
		{Warmup: 24}:                       "<nil>",
		{WarmupRatio: 1}:                   "<nil>",
		{Warmup: 25}:                       "train.warmup: 25 steps",
		{DecaySteps: 25}:                   "train.decay_steps: 25 steps",
		{WarmupRatio: 0.1, DecaySteps: 22}: "train.decay_steps: warm-up (3) and decay (22)",
	} {
		if got := fmt.Sprint(s.Check(24, 1)); !strings.HasPrefix(got, want) {
			t.Errorf("%+v: got %s, want %s", s, got, want)
		}
	}
}

func TestPackingNote(t *testing.T) {
	for s, want := range map[Size]string{
		{Steps: 24, PerStep: 1250, Unit: Example, Epochs: 3, Batch: 32}:  "only 24 steps; for steps of 32 examples, remove train.batch",
		{Steps: 500, PerStep: 620, Unit: Example, Epochs: 31, Batch: 32}: "has 31 epochs",
		{Steps: 24, PerStep: 200, Unit: Pair, Epochs: 1, Batch: 8}:       "also set train.max_examples_per_step to 8",
		{Steps: 500, PerStep: 620, Unit: Example, Epochs: 3, Batch: 32}:  "",
		{Steps: 24, PerStep: 130, Unit: Example, Epochs: 3, Batch: 128}:  "",
		{Steps: 24, PerStep: 256, Unit: Example, Epochs: 3}:              "",
		{Steps: 24, PerStep: 4096, Unit: Token, Epochs: 1, Batch: 8}:     "",
	} {
		if got := s.PackingNote(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%+v: got %q, want %q", s, got, want)
		}
	}
}
