package stepsize

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/dataformat/sample"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// The recorded choices are those of v0.7.0. To extend them, copy this file to that release, and run it there with this flag.
var record = flag.Bool("record", false, "write testdata/released.txt")

const (
	releasedChoices = "testdata/released.txt"
	gridLength      = 1024
)

// gridCase is a config that leaves its batch, length and learning rate to the run.
type gridCase struct {
	model   string
	layers  int // fewer than the model's make the search quick
	weights string
	ranks   int
	gib     int // of a GPU
	limit   int // train.max_examples_per_step
}

func grid() (cases []gridCase) {
	for _, c := range []gridCase{{model: "qwen2.5-7b", layers: 4}, {model: "qwen3.5-9b", layers: 8}} {
		for _, c.weights = range []string{"all", "full", "nf4"} {
			for _, c.ranks = range []int{1, 4, 8} {
				// These sizes are tight enough for the search to decide.
				for _, c.gib = range map[string][]int{"all": {8, 14}, "full": {4, 6}, "nf4": {3, 5}}[c.weights] {
					for _, c.limit = range []int{0, 48} {
						cases = append(cases, c)
					}
				}
			}
		}
	}
	return append(cases,
		gridCase{"qwen3.5-4b", 32, "all", 8, 22, 48}, gridCase{"qwen3.5-9b", 32, "full", 8, 22, 48},
		gridCase{"qwen3.5-27b", 64, "nf4", 4, 22, 0}, gridCase{"qwen3.5-27b", 64, "full", 8, 22, 48})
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
	d, err := data.Prepare(t.Context(), cfg.Data, tok, nil)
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

func (c gridCase) choose(t *testing.T, examples *Examples) string {
	cfg, sources := c.config(t)
	shape, _ := model.Builtin(c.model)
	shape.Layers = c.layers
	profile, err := hardware.Load("g6.12xlarge")
	must(t, err)
	problem := autoplan.Problem{
		Config: cfg, Free: autoplan.Free(cfg, sources), Model: shape, Hardware: profile,
		Memory: autoplan.Memory{GPU: int64(c.gib) << 30, GPUOverhead: 1 << 30},
	}
	choice, err := examples.Choose(t.Context(), Run{Problem: problem, Omitted: Omitted(cfg, sources), Pretrained: true})
	must(t, err)
	return fmt.Sprintf("%v: %v", c, choice)
}

// The search decides how a step is divided into sequences, and an existing config must keep its batches.
func TestChoicesEqualThoseOfRelease(t *testing.T) {
	testtier.Long(t)
	examples, cases := gridExamples(t), grid()
	if *record {
		var lines strings.Builder
		for _, c := range cases {
			fmt.Fprintln(&lines, c.choose(t, examples))
		}
		must(t, os.WriteFile(releasedChoices, []byte(lines.String()), 0o666))
		return
	}
	released, err := os.ReadFile(releasedChoices)
	must(t, err)
	stride := 7 // a sample with every value of the grid
	if testtier.IsFull() {
		stride = 1
	}
	want := strings.Split(string(released), "\n")
	for i := 0; i < len(cases); i += stride {
		if got := cases[i].choose(t, examples); got != want[i] {
			t.Errorf("got  %s\nwant %s", got, want[i])
		}
	}
}
