package kernels

import (
	"fmt"
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// shardOps returns ShardSoftmax, and ShardLoss with and without a gradient, for each shard of a head.
func shardOps(
	m optest.Memory, typ device.DType, shards, width, vocab int, targets []int, logit func(row, token int) float64,
) (ops []device.Op) {
	rows := len(targets)
	var softmaxes []*device.ShardSoftmax
	for shard := range shards {
		softmaxes = append(softmaxes, &device.ShardSoftmax{
			Logits:  m.Floats(typ, rows*width, func(i int) float64 { return logit(i/width, shard*width+i%width) }),
			Targets: m.Ints(rows, func(i int) int { return targets[i] }), Stats: m.Blank(device.F32, rows*device.ShardStats),
			Rows: rows, Width: width, Shard: shard, Vocab: vocab,
		})
	}
	for shard, softmax := range softmaxes {
		forward, backward := m.ShardLossOf(softmaxes, shard, 0), m.ShardLossOf(softmaxes, shard, 1)
		forward.Logits, backward.Scale = device.Tensor{}, m.Floats(device.F32, 3, func(i int) float64 { return 1 / float64(7+i) })
		ops = append(ops, m.Clone(softmax), forward, m.Clone(backward))
	}
	return ops
}

func TestShardKernelsAtShardAndLoopBoundaries(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	random := func(int, int) float64 { return 3 * rng.NormFloat64() }
	for _, typ := range []device.DType{device.F32, device.BF16} {
		pack := int(16 / typ.Size())
		cases := map[string][]device.Op{
			"a shard of padding": shardOps(m, typ, 3, 8, 16, []int{15, 8}, random),
			"large logits":       shardOps(m, typ, 2, 40, 80, []int{1, 50}, func(int, int) float64 { return 1e4 + rng.NormFloat64() }),
			"a shard of −∞": shardOps(m, typ, 3, 16, 48, []int{0, 47}, func(row, token int) float64 {
				if token/16 == 1 {
					return math.Inf(-1)
				}
				return random(row, token)
			}),
		}
		widths := []int{2 * pack, 13}
		if !testing.Short() { // the unrolled loops run twice, and the remainder loops too
			widths = append(widths, (512*9+100)*pack, 512*9+101)
		}
		for _, width := range widths {
			vocab := 2*width - pack
			targets := []int{0, width - 1, -1, width, vocab - 1}
			cases[fmt.Sprint("targets at the ends of shards of ", width)] = shardOps(m, typ, 2, width, vocab, targets, random)
			if width < 512 {
				continue
			}
			places, targets := 1, nil // a target at each position of each thread's unrolled loads
			if width%pack == 0 {
				places = pack
			}
			for u := range 9 {
				for k := range places {
					targets = append(targets, (width/places-1-u*512-k*61)*places+k)
				}
			}
			cases[fmt.Sprint("a target at each position of ", width)] = shardOps(m, typ, 1, width, width, targets, random)
			cases[fmt.Sprint("one warp's larger logits of ", width)] = shardOps(m,
				typ, 1, width, width, make([]int, 16), func(row, token int) float64 {
					if token/places%512/32 == row {
						return 500
					}
					return 0
				})[:1]
		}
		for name, ops := range cases {
			for _, op := range ops {
				if err := verify(m, rng, op, schedules[0], schedules[2]); err != nil {
					t.Errorf("%s, %s: %v", name, device.Format(op), err)
				}
			}
		}
	}
}

func TestShardKernelsPassOneShardsNaNToAll(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, op := range shardOps(m, device.BF16, 3, 16, 48, []int{2, 2}, func(row, token int) float64 {
		if row == 1 && token == 20 {
			return math.NaN()
		}
		return 1
	}) {
		if err := run(op, schedules[0], 0); err != nil {
			t.Fatal(err)
		}
		switch o := op.(type) {
		case *device.ShardSoftmax:
			if got := math.IsNaN(optest.At(o.Stats, device.ShardStats+1)); got != (o.Shard == 1) {
				t.Errorf("shard %d: the sum is NaN: %v", o.Shard, got)
			}
		case *device.ShardLoss:
			if loss := o.Loss.F32(); math.Abs(float64(loss[0])-math.Log(48)) > 1e-5 || !math.IsNaN(float64(loss[1])) {
				t.Errorf("shard %d: the losses are %v, want log 48 and NaN", o.Shard, loss)
			}
		}
	}
}

func TestShardKernelsTrapOnTargetOutsideVocabulary(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, width := range []int{16, 17} {
			for _, wrong := range []int32{-2, 24, math.MaxInt32, math.MinInt32} {
				for _, op := range shardOps(m, typ, 2, width, 24, []int{0, 0, 1}, func(int, int) float64 { return 1 }) {
					op = m.Clone(op)
					device.Operands(op)[1].T.I32()[1] = wrong
					if err := verifyTraps(op); err != nil {
						t.Errorf("%s, target %d: %v", device.Format(op), wrong, err)
					}
				}
			}
		}
	}
}
