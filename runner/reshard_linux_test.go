//go:build sim && cgo

package runner

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

type testLayout struct {
	ranks    int
	strategy fsdp.Strategy
	device   string
}

func (l testLayout) settings() []string {
	mesh := fsdp.Mesh{Across: 1, Within: l.ranks}
	if hybrid := strings.HasPrefix(string(l.strategy), "hybrid"); l.ranks == 8 || hybrid && l.ranks%2 == 0 {
		mesh = fsdp.Mesh{Across: 2, Within: l.ranks / 2}
	}
	return []string{
		fmt.Sprint("scaling.num_workers=", l.ranks), "scaling.device=" + l.device,
		"scaling.sharding.mesh=" + mesh.String(), "scaling.sharding.strategy=" + string(l.strategy),
	}
}

// reshardingCover returns pairs of layouts: the one that saves and the one that loads.
func reshardingCover() []pairwise.Case[[2]testLayout] {
	var factors []pairwise.Factor[[2]testLayout]
	for i, side := range []string{"from", "to"} {
		factors = append(factors,
			pairwise.Of(side, func(c *[2]testLayout, v int) { c[i].ranks = v }, 1, 2, 3, 4, 8),
			pairwise.Of("as", func(c *[2]testLayout, v fsdp.Strategy) { c[i].strategy = v },
				fsdp.NoShard, fsdp.ShardOptimizer, fsdp.ShardGradOp, fsdp.FullShard, fsdp.HybridShard, fsdp.HybridFullShard),
			pairwise.Of("on", func(c *[2]testLayout, v string) { c[i].device = v }, "cpu", "sim"))
	}
	return pairwise.Cover(factors, nil, 1)
}

// reshardingSample returns the names of a few cases that save and load with every rank count, and with
// every strategy and device on more than one rank. It repeatedly takes the case with the most new values per rank.
func reshardingSample(cases []pairwise.Case[[2]testLayout]) map[string]bool {
	sample, covered := map[string]bool{}, map[string]bool{}
	newValues := func(c pairwise.Case[[2]testLayout]) (values []string) {
		for i, l := range c.It {
			if l.device == "sim" && l.ranks > 2 {
				return nil // CPUs cover these rank counts at a fifth of the cost
			}
			values = append(values, fmt.Sprintln(i, l.ranks))
			if l.ranks > 1 {
				values = append(values, fmt.Sprintln(i, l.strategy), fmt.Sprintln(i, l.device))
			}
		}
		return slices.DeleteFunc(values, func(v string) bool { return covered[v] })
	}
	gain := func(c pairwise.Case[[2]testLayout]) float64 {
		return float64(len(newValues(c))) / float64(c.It[0].ranks+c.It[1].ranks)
	}
	for {
		best := slices.MaxFunc(cases, func(a, b pairwise.Case[[2]testLayout]) int { return cmp.Compare(gain(a), gain(b)) })
		if gain(best) == 0 {
			return sample
		}
		sample[best.Name] = true
		for _, v := range newValues(best) {
			covered[v] = true
		}
	}
}

// TestReshardingCover saves after step 1 and runs step 2 in another layout. A wrong weight,
// moment or batch moves a weight by a good part of the learning rate; rounding does not.
func TestReshardingCover(t *testing.T) {
	const lr = 0.01
	inputs := newInputs(t)
	writeFile(t, filepath.Join(inputs, "model", "config.json"), `{"model_type": "qwen2", "vocab_size": 32, "hidden_size": 64, "intermediate_size": 32,
	 "num_hidden_layers": 1, "num_attention_heads": 1, "num_key_value_heads": 1, "head_dim": 64, "max_position_embeddings": 64, "tie_word_embeddings": true}`)
	run := func(t *testing.T, l testLayout, from string) Result {
		cfg := testConfig(t, inputs, append(l.settings(), "data.path=random", "data.holdout=0", "data.sequence_length=4", "train.steps=2", "train.batch=24",
			fmt.Sprint("train.micro_batch=", 24/l.ranks), fmt.Sprint("train.lr=", lr), "train.schedule=constant", "train.optimizer.eps=1e-5", "run.checkpoint.every=1")...)
		cfg.Scaling.SelfTest = false
		cfg.Run.Checkpoint.ResumeFrom = from
		if l.ranks == 1 && l.device == "sim" {
			cfg.Run.Failure.MaxFailures = 1 // gives the rank its own process, which each simulator needs
		}
		return mustTrain(t, cfg)
	}
	want := exportedFloats(t, run(t, testLayout{1, fsdp.FullShard, "cpu"}, ""))
	cases := reshardingCover()
	sample := reshardingSample(cases)
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			if !sample[c.Name] {
				testtier.Full(t)
			}
			t.Parallel()
			r := run(t, c.It[1], filepath.Join(run(t, c.It[0], "").Dir, "checkpoint_000001"))
			got := exportedFloats(t, r)
			if step := r.Record.Attempts[0].ResumedStep; step != 1 || len(got) != len(want) {
				t.Fatalf("resumed from step %d and exported %d of %d weights", step, len(got), len(want))
			}
			for i := range want {
				if !(math.Abs(float64(got[i]-want[i])) < lr/100) {
					t.Fatalf("weight %d is %v, want %v", i, got[i], want[i])
				}
			}
		})
	}
}
