package decode

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

// Qwen3.5-9B has 32 KiB of keys and values per token, and about 50 MiB of recurrent states per sequence.
func TestRecurrentStatesLimitTheSequences(t *testing.T) {
	for _, c := range []struct {
		model          string
		length, wanted int
	}{{"qwen3-8b", 3000, 30}, {"qwen3.5-9b", 3000, 10}, {"qwen3.5-9b", 15000, 30}, {"qwen3-8b", 64, 10}} {
		o := fsdp.Options{Type: device.BF16, Decoding: fsdp.Decoding{Seqs: 128, CacheLen: c.length, CacheTokens: 10 * c.length}}
		o.Model, _ = model.Builtin(c.model)
		if got := PoolSequences(&o); got != c.wanted {
			t.Errorf("%s in 10 caches of %d tokens: %d sequences, want %d", c.model, c.length, got, c.wanted)
		}
	}
}

func TestWarningNeedsMoreThanHalfRecomputed(t *testing.T) {
	d := fsdp.Decoding{Seqs: 12, CacheLen: 1024, CacheTokens: 4096}
	if got := PoolWarning(d, fsdp.GenerationCounts{Tokens: 1000, Recomputed: 500}); got != "" {
		t.Errorf("half gives %q", got)
	}
	if got := PoolWarning(d, fsdp.GenerationCounts{Tokens: 1000, Recomputed: 501}); !strings.Contains(got, "12 KV caches: rank 0 has computed 501") {
		t.Errorf("more than half gives %q", got)
	}
	if got := PoolWarning(d, fsdp.GenerationCounts{Tokens: 1000, Recomputed: 501, Evictions: 1}); !strings.Contains(got, "keeps running out") {
		t.Errorf("an eviction gives %q", got)
	}
}
