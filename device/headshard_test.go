package device_test

import (
	"math"
	"testing"

	. "github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// The last two of the four shards have padding, which holds NaNs.
func TestShardOperationsEqualHeadLoss(t *testing.T) {
	const rows, width, vocab = 6, 5, 12
	m := optest.NewMemory(t, optest.Rand(t))
	whole := &HeadLoss{
		Logits: m.Normal(F64, rows*vocab, 0, 3), Targets: m.Ints(rows, func(i int) int { return []int{0, 4, 5, -1, 10, 11}[i] }),
		Scale: m.Floats(F64, 1, func(int) float64 { return 0.25 }), Loss: m.Blank(F64, rows), Rows: rows, Vocab: vocab, Backward: true,
	}
	column := func(shard, i int, padding float64) float64 {
		if token := shard*width + i%width; token < vocab {
			return whole.Logits.F64()[i/width*vocab+token]
		}
		return padding
	}
	var shards []*ShardSoftmax
	for shard := range 4 {
		shards = append(shards, &ShardSoftmax{
			Logits: m.Floats(F64, rows*width, func(i int) float64 { return column(shard, i, math.NaN()) }), Targets: whole.Targets,
			Stats: m.Blank(F64, rows*ShardStats), Rows: rows, Width: width, Shard: shard, Vocab: vocab,
		})
	}
	var losses []*ShardLoss
	for shard := range shards {
		losses = append(losses, m.ShardLossOf(shards, shard, shard))
	}
	mustRun(t, whole)
	for shard, o := range losses {
		o.Scale = whole.Scale
		mustRun(t, o)
		var gradient []float64
		for i := range rows * width {
			gradient = append(gradient, column(shard, i, 0))
		}
		near(t, "the losses", o.Loss.F64(), whole.Loss.F64()...)
		near(t, "the gradient", o.Logits.F64(), gradient...)
	}
}
