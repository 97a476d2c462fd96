package train

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestPartsOnSeveralRanksEqualOneAndKeepFrozenWeights(t *testing.T) {
	testtier.Long(t)
	for _, c := range []struct {
		family, objective string
		rank              int
		freeze, unfreeze  string
		changes           string // matches the parameters that may change
	}{
		{"qwen2_5_vl", "sft", 0, "decoder", "visual.merger", `merger`},
		{"qwen3_vl", objectiveDPO, 4, "layers.0", "lm_head visual.deepstack_merger_list", `layers\.1\..*_proj|lm_head|deepstack`},
		{"qwen3_5", objectiveGRPO, 0, "decoder", "layers.1.mlp", `layers\.1\.mlp`},
		{"qwen2_vl", objectiveGRPO, 4, "mlp", "embed_tokens model.norm", `self_attn.*weight|embed_tokens|model\.norm`},
	} {
		t.Run(fmt.Sprint(c.family, "-", c.objective), func(t *testing.T) {
			w := towerWork(t, c.family, c.objective, c.rank)
			w.Train.Vision.Train = false
			w.Train.Optimizer.WeightDecay = 0.1
			w.Train.Freeze, w.Train.Unfreeze = strings.Fields(c.freeze), strings.Fields(c.unfreeze)
			_, want := trainAndExport(t, w, 1, fsdp.NoShard)
			before, changes := multimodalWeights(t, w.Model), regexp.MustCompile(c.changes)
			for name, values := range multimodalWeights(t, want) {
				if changed := !slices.Equal(values, before[name]); changed != changes.MatchString(name) {
					t.Errorf("%s has changed: %t", name, changed)
				}
			}
			learned := math.Max(maxChanges(t, w.Model, want))
			for _, strategy := range []fsdp.Strategy{fsdp.FullShard, fsdp.Pipeline} {
				_, got := trainAndExport(t, w, 2, strategy)
				if difference := math.Max(maxChanges(t, want, got)); !(difference < learned/200) {
					t.Errorf("%s: the weights differ by %g, and learned %g", strategy, difference, learned)
				}
			}
		})
	}
}
