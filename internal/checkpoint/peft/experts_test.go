package peft

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

func mixture() model.Config {
	c := shape
	c.Family = "qwen3_moe"
	c.QKNorm = true
	c.MLP = 0
	c.Experts = model.Experts{Count: 5, Chosen: 2, Width: 7}
	return c
}

func writeExpertAdapter(t *testing.T, spec *model.AdapterSpec) *Folder {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "adapter")
	x := Export{Spec: spec, Base: Base{Name: "base"}, Tensors: randomTensors(spec), Model: hf.Export{Config: mixture()}}
	must(t, atomicfile.WriteNewDir("the adapter", dir, x.Stream))
	f, err := OpenFolder(dir)
	must(t, err)
	return f
}

func TestNewSpecDividesRankAmongExperts(t *testing.T) {
	var got []string
	for _, m := range NewSpec(mixture(), 6, 12, nil).Modules[:6] {
		got = append(got, fmt.Sprint(m.ShortName(), " ", m.Rank, " ", m.Scale))
	}
	if want := []string{"q_proj 6 2", "k_proj 6 2", "v_proj 6 2", "o_proj 6 2", "experts.gate_up_proj 3 2", "experts.down_proj 3 2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestExpertAdapterRoundTrip(t *testing.T) {
	irregular := NewSpec(mixture(), 4, 8, model.LinearNames())
	irregular.Modules = irregular.Modules[:len(irregular.Modules)-1] // the last block's gate_up_proj is now the outer wrapper
	for _, spec := range []*model.AdapterSpec{NewSpec(mixture(), 6, 32, nil), NewSpec(mixture(), 1, 1, []string{"experts.down_proj"}), irregular} {
		a, err := writeExpertAdapter(t, spec).Open(model.Source{Config: mixture()})
		must(t, err)
		tensors, err := a.Load()
		must(t, err)
		if diff := cmp.Diff(spec, a.Spec, cmpopts.EquateApprox(1e-14, 0)) + cmp.Diff(randomTensors(spec), tensors); diff != "" {
			t.Errorf("the adapter differs (-written +read):\n%s", diff)
		}
	}
}

func TestTransposedExpertAdapterGetsOneError(t *testing.T) {
	transposed := NewSpec(mixture(), 4, 8, nil)
	for i, m := range transposed.Modules {
		if m.Experts > 0 {
			transposed.Modules[i].In, transposed.Modules[i].Out = m.Out, m.In
		}
	}
	const want = "transposed layout of PEFT 0.18"
	_, err := writeExpertAdapter(t, transposed).Open(model.Source{Config: mixture()})
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want one line with %q", err, want)
	}
}

// Each case adapts a random subset of the experts' projections, with random ranks and scales, and a router.
func TestPerExpertAdapterMergesLikeItsPairs(t *testing.T) {
	cfg, random := mixture(), rand.New(rand.NewPCG(3, 4))
	zeros := func(_ string, _ int, dst []float32) { clear(dst) }
	for _, share := range []float64{1, 0.5, 0.1} {
		const router = "model.layers.1.mlp.gate"
		spec := &model.AdapterSpec{Modules: []model.AdapterModule{{Name: router, In: 12, Out: 5, Rank: 1, Scale: 1}}}
		names := []string{router}
		ranks, alphas := map[string]int{}, map[string]float64{}
		for _, p := range cfg.Params() {
			for _, part := range (layout.Layout{}).Tensors(p) {
				if layout.IsSeparateExpert(part.Name) && random.Float64() < share {
					m := model.AdapterModule{
						Name:  strings.TrimSuffix(part.Name, ".weight"),
						In:    part.Shape[1],
						Out:   part.Shape[0],
						Rank:  1 + random.IntN(3),
						Scale: 1 + random.Float64(),
					}
					spec.Modules = append(spec.Modules, m)
					names = append(names, m.Name)
					ranks[m.Name] = m.Rank
					alphas[m.Name] = Alpha(m)
				}
			}
		}
		dir := writeExpertAdapter(t, spec).Dir
		editConfig(t, dir, string(encodeJSON(map[string]any{
			"r": 1, "lora_alpha": 1, "target_modules": names, "target_parameters": nil, "rank_pattern": ranks, "alpha_pattern": alphas,
		})))
		f, err := OpenFolder(dir)
		must(t, err)
		a, err := f.Open(model.Source{Config: cfg})
		must(t, err)
		tensors, err := a.Load()
		must(t, err)
		stacked, separate := Merge(zeros, cfg, a.Spec, tensors), Merge(zeros, cfg, spec, randomTensors(spec))
		for _, p := range cfg.Params() {
			for i, part := range (layout.Layout{}).Tensors(p) {
				got, want := make([]float32, part.Len()), make([]float32, part.Len())
				stacked(p.Name, i*part.Len(), got)
				separate(part.Name, 0, want)
				if diff := cmp.Diff(want, got, cmpopts.EquateApprox(0, 1e-5)); diff != "" {
					t.Fatalf("%s differs:\n%s", part.Name, diff)
				}
			}
		}
	}
}

// Released checkpoints of a continued adapter hold its digest.
func TestDigestKeepsItsReleasedForm(t *testing.T) {
	spec := &model.AdapterSpec{Modules: NewSpec(shape, 2, 5, []string{"q_proj"}).Modules, EmbedRows: []int32{3}}
	dir := writeAdapter(t, filepath.Join(t.TempDir(), "adapter"), spec, Base{Name: "base"})
	weights, err := os.ReadFile(filepath.Join(dir, hfcache.AdapterWeightsFile))
	must(t, err)
	const text = "{[{model.layers.0.self_attn.q_proj 12 12 2 2.5} {model.layers.1.self_attn.q_proj 12 12 2 2.5}] [3] [] false}\n"
	got, err := (&Adapter{Folder: &Folder{Dir: dir}, Spec: spec}).Digest()
	if want := fmt.Sprintf("%x", sha256.Sum256(append([]byte(text), weights...))); err != nil || got != want {
		t.Errorf("got %s (%v), want %s", got, err, want)
	}
}

func TestWithRole(t *testing.T) {
	src, err := model.Resolve("qwen3.5-35b-a3b")
	must(t, err)
	all := NewSpec(src.Config, 1, 1, model.LinearNames())
	for role, want := range map[model.Role]string{
		model.RoleOther:            "",
		model.RoleMLP:              "",
		model.RoleAttention:        "q_proj k_proj v_proj o_proj",
		model.RoleDeltaNet:         "in_proj_qkv in_proj_z in_proj_b in_proj_a out_proj",
		model.RoleRouter:           "gate",
		model.RoleRoutedExperts:    "experts.gate_up_proj experts.down_proj",
		model.RoleSharedExpert:     "gate_proj up_proj down_proj",
		model.RoleSharedExpertGate: "shared_expert_gate",
	} {
		got := ProjectionsOf(WithRole(all, src.Config, role))
		if diff := cmp.Diff(strings.Fields(want), got, cmpopts.SortSlices(strings.Compare)); diff != "" {
			t.Errorf("role %d:\n%s", role, diff)
		}
	}
}
