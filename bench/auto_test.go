package bench

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

func TestCheckResolvesAutoStrategy(t *testing.T) {
	s, err := ShortStrategies(fsdp.RecomputeNone, 2)
	if err != nil {
		t.Fatal(err)
	}
	s.Cases = []StepCase{{Name: "auto", Mesh: fsdp.Mesh{Across: 1, Within: 2}, Strategy: fsdp.AutoStrategy, MicroBatches: 4}}
	if err := s.Check(device.Info{Kind: "cpu", Threads: 1, Memory: 8 << 30}); err != nil {
		t.Fatal(err)
	}
	// Only no_shard and shard_optimizer communicate once per step rather than once per micro-batch.
	if got := s.Cases[0].Strategy; !slices.Contains([]fsdp.Strategy{fsdp.NoShard, fsdp.ShardOptimizer}, got) {
		t.Errorf("chose %s", got)
	}
}
