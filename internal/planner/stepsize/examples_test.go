package stepsize

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

const gridLength = 1024

// gridCase is a config that leaves its batch, length and learning rate to the run.
type gridCase struct {
	weights string
	ranks   int
	limit   int // train.max_examples_per_step
}

// gridExamples returns chats with skewed lengths of about 500 tokens.
func gridExamples(t *testing.T) *Examples {
	dir, random := t.TempDir(), rand.New(rand.NewPCG(1, 1))
	var rows strings.Builder
	for i := range 1000 {
		reply := strings.Repeat("a", min(int(400*math.Exp(0.5*random.NormFloat64())), gridLength-100))
		fmt.Fprintf(&rows, `{"messages": [{"role": "user", "content": "%d"}, {"role": "assistant", "content": %q}]}`+"\n", i, reply)
	}
	must(t, hubmodel.Write(dir, 2))
	must(t, os.WriteFile(filepath.Join(dir, "rows.jsonl"), []byte(rows.String()), 0o666))
	tok, err := tokenizer.Load(filepath.Join(dir, "tokenizer.json"))
	must(t, err)
	cfg, _ := gridCase{ranks: 1, weights: "all"}.config(t)
	cfg.Data.Path, cfg.Data.CacheDir = []string{filepath.Join(dir, "rows.jsonl")}, dir
	d, err := data.Open(t.Context(), cfg.Data, data.Options{Tokenizer: tok})
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	examples, err := NewExamples(d, gridLength, sample.Scale{})
	must(t, err)
	return examples
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (c gridCase) config(t *testing.T) (cfg config.Config, _ map[string]config.Source) {
	b := config.Bind(&cfg)
	b.Load("run.yaml", fmt.Appendf(nil, `
data: {path: [rows.jsonl], sequence_length: %d, share_prefixes: true, holdout: 0.02}
train: {examples_per_step: 48, max_examples_per_step: %d, epochs: 2, precision: bf16, sample: {held_out: 4}}
scaling: {num_workers: %d, nodes: %d, sharding: {strategy: auto, reduce_dtype: bf16}}`, gridLength, c.limit, c.ranks, (c.ranks+3)/4))
	if c.weights != "all" {
		b.Set("train.lora.rank=16")
		b.Set("train.lora.base=" + c.weights)
	}
	must(t, b.Check())
	return cfg, b.Sources()
}
