package initconfig

import (
	"strings"
	"testing"
)

func TestGivenLengthLimitHoldsOnAnyRanks(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	long := `{"messages": [{"role": "user", "content": "%d` + strings.Repeat("x", 150) + `"}, {"role": "assistant", "content": "a"}]}`
	writeFile(t, "rows.jsonl", repeatRow(chatRow, 32)+repeatRow(long, 8))
	writeFile(t, "prompts.jsonl", repeatRow(`{"prompt": "%d?", "answer": "1"}`, 40))
	rl, err := New(t.Context(), Options{
		Model: "model", Data: []string{"prompts.jsonl"}, Rewards: []string{"answer"}, Set: []string{"data.max_sequence_length=128"},
	}, t.Logf)
	must(t, err)
	defer rl.Close()
	if rl.draft.cfg.Data.SequenceLength > 128 {
		t.Errorf("GRPO has sequences of %d tokens", rl.draft.cfg.Data.SequenceLength)
	}
	for _, key := range []string{"data.sequence_length", "data.max_sequence_length"} {
		cfg, _, err := initialize(t, "model", "rows.jsonl", key+"=128", "train.examples_per_step=16", "data.long_rows=drop", "data.min_kept=0.8")
		must(t, err)
		for _, ranks := range []int{1, 8} {
			if got, _ := resolve(t, cfg, ranks); got.Data.SequenceLength != 128 {
				t.Errorf("with %s=128, %d ranks have sequences of %d tokens", key, ranks, got.Data.SequenceLength)
			}
		}
	}
}

func TestPairNeedsPositionsOnlyForItsLongerSide(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML) // which has 2,048 positions
	writePairs := func(chosen int) {
		long := `{"prompt": "Long %d", "chosen": "` + strings.Repeat("a", chosen) + `", "rejected": "` + strings.Repeat("b", 1500) + `"}`
		writeFile(t, "rows.jsonl", repeatRow(`{"prompt": "%d?", "chosen": "a", "rejected": "b"}`, 20)+repeatRow(long, 1))
	}
	writePairs(1500)
	cfg, _, err := initialize(t, "model", "rows.jsonl")
	must(t, err)
	if _, err := checkRun(t, cfg, 1); err != nil || cfg.Data.SequenceLength < 3000 {
		t.Errorf("sequences have %d tokens: %v", cfg.Data.SequenceLength, err)
	}
	if again, _, err := initialize(t, "model", "rows.jsonl", "train.objective=dpo", "data.long_rows=error"); err != nil ||
		again.Data.SequenceLength != cfg.Data.SequenceLength {
		t.Errorf("with the keys of that config, sequences have %d tokens: %v", again.Data.SequenceLength, err)
	}
	writePairs(2100)
	cfg.Data.SequenceLength = 4096
	if _, err := checkRun(t, cfg, 1); err == nil || !strings.Contains(err.Error(), "the model has 2048 positions") {
		t.Errorf("a side beyond the positions: %v", err)
	}
}
