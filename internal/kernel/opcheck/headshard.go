package opcheck

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	register(func(o *device.ShardSoftmax) contract { return contract{terms: o.Width} }, generator.shardSoftmax)
	register(shardLossContract, generator.shardLoss)
	registerLarge(func(v Vectors) device.Op { return largeShardSoftmax(v) })
	registerLarge(func(v Vectors) device.Op {
		s := largeShardSoftmax(v)
		return &device.ShardLoss{
			Stats: view(v.X, device.F32, s.Rows*device.ShardStats), Targets: s.Targets, Logits: view(v.Z, device.F32, s.Rows*s.Width),
			Scale: view(v.X, device.F32, 1), Loss: v.Y.Slice(int64(s.Rows), int64(s.Rows)),
			Rows: s.Rows, Width: s.Width, Shards: 1, Vocab: s.Width,
		}
	})
}

// largeShardSoftmax has an eighth of Qwen3.5's vocabulary, if that fits.
func largeShardSoftmax(v Vectors) *device.ShardSoftmax {
	width := min(248320/8, v.N)
	rows := v.N / width
	return &device.ShardSoftmax{
		Logits: view(v.X, device.F32, rows*width), Targets: view(v.Y, device.I32, rows),
		Stats: view(v.Z, device.F32, rows*device.ShardStats),
		Rows:  rows, Width: width, Vocab: width,
	}
}

// shardLossContract has the floors of headLossContract.
func shardLossContract(o *device.ShardLoss) contract {
	c := contract{terms: o.Shards, floor: map[string]float64{"Loss": 1}}
	for i := 0; i < int(o.Scale.Len) && o.Scale.Addr != 0; i++ { // a plan's operations have no memory
		c.floor["Logits"] = max(c.floor["Logits"], math.Abs(At(o.Scale, i)))
	}
	return c
}

// headShards returns the softmax of each shard of a random head. The last shard may end in padding.
func (g generator) headShards() (shards []*device.ShardSoftmax) {
	rows, width := g.size(g.between(1, 40), 6), g.size(g.oneOf(1, 33, 8*g.between(1, 300), g.between(500, 2500)), 520)
	count := g.between(1, 4)
	vocab := count*width - g.size(g.oneOf(0, min(8, width-1), g.rng.IntN(width)), 8)
	targets := g.Ints(rows, func(int) int { return g.between(-1, vocab-1) })
	for shard := range count {
		shards = append(shards, &device.ShardSoftmax{
			Logits: g.Normal(g.typ, rows*width, 0, 3), Targets: targets, Stats: g.Blank(g.stat, rows*device.ShardStats),
			Rows: rows, Width: width, Shard: shard, Vocab: vocab,
		})
	}
	return shards
}

func (g generator) shardSoftmax() device.Op {
	shards := g.headShards()
	return shards[g.rng.IntN(len(shards))]
}

func (g generator) shardLoss() device.Op {
	shards := g.headShards()
	o := g.ShardLossOf(shards, g.rng.IntN(len(shards)), g.rng.IntN(3))
	if g.coin() {
		o.Logits = device.Tensor{}
	} else {
		o.Scale = g.Floats(g.stat, o.Shards, func(int) float64 { return 1 / float64(g.between(100, 1000)) })
	}
	return o
}

// ShardLossOf runs the references of all shards, and returns the ShardLoss of one of them, without its
// Scale. Each shard's statistics are followed by that many unused rows.
func (m Memory) ShardLossOf(shards []*device.ShardSoftmax, shard, unused int) *device.ShardLoss {
	own := shards[shard]
	stride := (own.Rows + unused) * device.ShardStats
	stats := m.Floats(own.Stats.Type, len(shards)*stride, func(int) float64 { return 0 })
	for i, s := range shards {
		into := *s
		into.Stats = stats.Slice(int64(i*stride), s.Stats.Len)
		into.Reference()
	}
	return &device.ShardLoss{
		Stats: stats, Targets: own.Targets, Logits: own.Logits, Loss: m.Blank(own.Stats.Type, own.Rows),
		Rows: own.Rows, Width: own.Width, Shard: shard, Shards: len(shards), Vocab: own.Vocab,
	}
}
