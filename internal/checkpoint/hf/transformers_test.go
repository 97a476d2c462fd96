package hf_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/export/modelcard"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/testutil/golden"
	"github.com/gofsdp/gofsdp/model"
)

// Everything that an Export can be is written and given to transformers, which
// must read the same bits and come to the golden numbers. See check.py for how
// to run it.
func TestTransformersReadsWhatIsWritten(t *testing.T) {
	python := os.Getenv("GOFSDP_PYTHON")
	if python == "" {
		t.Skip("GOFSDP_PYTHON names no Python with tools/golden/model/requirements.txt")
	}
	cases, err := golden.Dir()
	check(t, err)
	names, err := golden.Names()
	check(t, err)
	root := t.TempDir()
	args := []string{"../../../tools/golden/huggingface/check.py", cases}
	write := func(kind, other, name string, x hf.Export) {
		dir := filepath.Join(root, name)
		check(t, hf.WriteHuggingFace(dir, x))
		args = append(args, kind, other, dir)
	}
	for _, name := range names {
		c, err := golden.Load(name)
		check(t, err)
		cfg, err := model.ParseConfig(c.Config, name)
		check(t, err)
		x := export(cfg)
		write("weights", name, name+" in one file", x)
		x.MaxShard = 20_000
		write("weights", name, name+" in shards", x)
		x.Type = safetensors.BF16
		write("weights", name, name+" in bf16 shards", x)
	}

	ours := "../../data/tokenizer/testdata/trained.tokenizer.json"
	for _, family := range []string{"qwen2", "qwen3", "llama", "smollm3"} {
		cfg := tiny(true)
		cfg.Family = family
		cfg.QKVBias = family == "qwen2"
		cfg.QKNorm = family == "qwen3"
		cfg.Vocab = 900
		x := export(cfg)
		x.Tokenizer, err = os.ReadFile(ours)
		check(t, err)
		x.EndOfText = "<|endoftext|>"
		write("tokenizer", ours, family+" with a tokenizer of our own", x)
	}

	x := exportFrom(t, map[string]string{"README.md": "---\nlicense: other\nlicense_name: 1.0\nlicense_link: LICENSE\n---\n", "LICENSE": "terms"})
	base, err := modelcard.ReadBase("models--acme--base/snapshots/"+strings.Repeat("0", 40), x.From)
	check(t, err)
	x.Extra = modelcard.Files(modelcard.Export{Kind: modelcard.Merged, Model: x, ReadFile: func(string) []byte { return nil }}, base,
		modelcard.Describe(map[string]string{"data.path": "[hf://datasets/acme/rows]"}, &record.Run{ExportedStep: 1}))
	write("card", "acme/base", "with a model card", x)

	from := filepath.Join("testdata", "transformers", "fp32-sharded")
	source, err := model.Resolve("./" + from)
	check(t, err)
	values := load(t, from, source.Config)
	write("carried", from, "fine-tuned", hf.Export{
		Config: source.Config, From: from,
		Weight: giving(values),
	})

	out, err := exec.Command(python, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if want := fmt.Sprintf("%d directories checked", (len(args)-2)/3); !strings.Contains(string(out), want) {
		t.Errorf("the script does not say %q", want)
	}
	t.Logf("%s", out)
}
