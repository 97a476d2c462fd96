package adapter

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/checkpoint"
	"github.com/gofsdp/gofsdp/internal/atomicfile"
	"github.com/gofsdp/gofsdp/internal/hfcache"
	"github.com/gofsdp/gofsdp/internal/lora"
	"github.com/gofsdp/gofsdp/model"
)

func mixture() model.Config {
	c := shape
	c.Family, c.QKNorm, c.MLP, c.Experts = "qwen3_moe", true, 0, model.Experts{Count: 5, Chosen: 2, Width: 7}
	return c
}

func writeExpertAdapter(t *testing.T, spec *lora.Spec) *Folder {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "adapter")
	x := Export{Spec: spec, Base: Base{Name: "base"}, Tensors: randomTensors(spec), Model: checkpoint.Export{Config: mixture()}}
	must(t, atomicfile.WriteNewDir("the adapter", dir, x.Stream))
	f, err := OpenFolder(dir)
	must(t, err)
	return f
}

func TestNewSpecDividesRankAmongExperts(t *testing.T) {
	var got []string
	for _, m := range NewSpec(mixture(), 6, 12, nil).Modules[:6] {
		got = append(got, fmt.Sprint(lora.ShortName(m.Name), " ", m.Rank, " ", m.Scale))
	}
	if want := []string{"q_proj 6 2", "k_proj 6 2", "v_proj 6 2", "o_proj 6 2", "experts.gate_up_proj 3 2", "experts.down_proj 3 2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestExpertAdapterRoundTrip(t *testing.T) {
	irregular := NewSpec(mixture(), 4, 8, model.LinearNames())
	irregular.Modules = irregular.Modules[:len(irregular.Modules)-1] // the last block's gate_up_proj is now the outer wrapper
	for _, spec := range []*lora.Spec{NewSpec(mixture(), 6, 32, nil), NewSpec(mixture(), 1, 1, []string{"experts.down_proj"}), irregular} {
		a, err := writeExpertAdapter(t, spec).Open(mixture())
		must(t, err)
		tensors, err := a.Load()
		must(t, err)
		if diff := cmp.Diff(spec, a.Spec, cmpopts.EquateApprox(1e-14, 0)) + cmp.Diff(randomTensors(spec), tensors); diff != "" {
			t.Errorf("the adapter differs (-written +read):\n%s", diff)
		}
	}
}

func TestEarlierLayoutsOfExpertAdaptersGetOneError(t *testing.T) {
	transposed := NewSpec(mixture(), 4, 8, nil)
	for i, m := range transposed.Modules {
		if m.Experts > 0 {
			transposed.Modules[i].In, transposed.Modules[i].Out = m.Out, m.In
		}
	}
	separate := &lora.Spec{Modules: []lora.Module{transposed.Modules[0], {Name: "model.layers.0.mlp.experts.3.up_proj", In: 12, Out: 7, Rank: 4, Scale: 2}}}
	for want, spec := range map[string]*lora.Spec{"transposed layout of PEFT 0.18": transposed, "adapts a single expert": separate} {
		if _, err := writeExpertAdapter(t, spec).Open(mixture()); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("got %v, want one line with %q", err, want)
		}
	}
}

// Released checkpoints of a continued adapter hold its digest.
func TestDigestKeepsItsReleasedForm(t *testing.T) {
	spec := &lora.Spec{Modules: NewSpec(shape, 2, 5, []string{"q_proj"}).Modules, EmbedRows: []int32{3}}
	dir := writeAdapter(t, filepath.Join(t.TempDir(), "adapter"), spec, Base{Name: "base"})
	weights, err := os.ReadFile(filepath.Join(dir, hfcache.AdapterWeightsFile))
	must(t, err)
	const text = "{[{model.layers.0.self_attn.q_proj 12 12 2 2.5} {model.layers.1.self_attn.q_proj 12 12 2 2.5}] [3] [] false}\n"
	got, err := (&Adapter{Folder: &Folder{Dir: dir}, Spec: spec}).Digest()
	if want := fmt.Sprintf("%x", sha256.Sum256(append([]byte(text), weights...))); err != nil || got != want {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
}
