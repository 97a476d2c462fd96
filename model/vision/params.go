package vision

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// Prefix begins the names of the encoder's parameters, as transformers has them in memory.
const Prefix = model.TowerPrefix

// PositionsName is the name of the learned table of positions, if the tower has one.
const PositionsName = Prefix + "pos_embed.weight"

const (
	patchModule = Prefix + "patch_embed.proj"
	mergerName  = Prefix + "merger."
)

func blockName(layer int) string { return fmt.Sprintf("%sblocks.%d.", Prefix, layer) }

func deepstackName(i int) string { return fmt.Sprintf("%sdeepstack_merger_list.%d.", Prefix, i) }

// Units returns the parameters of an encoder whose features have out elements, in their published
// shapes: those of the embedding, of each block, and of each merger.
func Units(v model.Vision, out int) []model.Unit {
	t := paramTable{Design: visionfamily.Of(v.Family)}
	t.begin("vision embed")
	if v.PositionGrid > 0 {
		t.add(PositionsName, model.Normal, v.PositionGrid*v.PositionGrid, v.Hidden)
	}
	t.add(patchModule+".weight", model.Normal, v.Hidden, v.Channels, v.TemporalPatchSize, v.PatchSize, v.PatchSize)
	if t.PatchBias {
		t.add(patchModule+".bias", model.Zero, v.Hidden)
	}
	for l := range v.Layers {
		b := blockName(l)
		t.begin(fmt.Sprint("vision block ", l))
		t.norm(b+"norm1", v.Hidden)
		t.linear(b+"attn.qkv", v.Hidden, 3*v.Hidden)
		t.linear(b+"attn.proj", v.Hidden, v.Hidden)
		t.norm(b+"norm2", v.Hidden)
		t.mlp(b+"mlp.", t.MLP, v.Hidden, v.MLP, v.Hidden)
	}
	merged := v.Hidden * v.MergeSize * v.MergeSize
	t.begin("vision merger")
	t.norm(mergerName+t.MergerNorm, v.Hidden)
	t.mlp(mergerName, t.Merger, merged, merged, out)
	for i := range v.Outputs() - 1 {
		t.begin(fmt.Sprint("vision deepstack merger ", i))
		t.norm(deepstackName(i)+t.MergerNorm, merged)
		t.mlp(deepstackName(i), t.Merger, merged, merged, out)
	}
	return t.units
}

// Params returns the parameters of all Units.
func Params(v model.Vision, out int) (params []model.Param) {
	for _, u := range Units(v, out) {
		params = append(params, u.Params...)
	}
	return params
}

// FrozenBlocks returns how many blocks, from the first on, need no backward pass for the gradients of
// the trainable parameters and adapters.
func FrozenBlocks(v model.Vision, trainable []model.Param) int {
	frozen := v.Layers
	for _, p := range trainable {
		if p.Name == PositionsName || strings.HasPrefix(p.Name, patchModule) {
			return 0
		}
		if rest, ok := strings.CutPrefix(p.Name, Prefix+"blocks."); ok {
			number, _, _ := strings.Cut(rest, ".")
			layer, _ := strconv.Atoi(number) // blockName wrote it
			frozen = min(frozen, layer)
		}
	}
	return frozen
}

// Linears returns the layers that LoRA can adapt: all linear ones except the patch projection.
func Linears(v model.Vision, out int) (linears []model.Linear) {
	for _, p := range Params(v, out) {
		if len(p.Shape) == 2 && p.Name != PositionsName {
			linears = append(linears, model.Linear{Name: strings.TrimSuffix(p.Name, ".weight"), In: p.Shape[1], Out: p.Shape[0], Bias: true})
		}
	}
	return linears
}

// paramTable collects the result of Units.
type paramTable struct {
	visionfamily.Design
	units []model.Unit
}

func (t *paramTable) begin(unit string) { t.units = append(t.units, model.Unit{Name: unit}) }

func (t *paramTable) add(name string, init model.Init, shape ...int) {
	u := &t.units[len(t.units)-1]
	u.Params = append(u.Params, model.Param{Name: name, Shape: shape, Decay: len(shape) > 1, Init: init})
}

func (t *paramTable) norm(module string, width int) {
	t.add(module+".weight", model.One, width)
	if !t.RMSNorm {
		t.add(module+".bias", model.Zero, width)
	}
}

func (t *paramTable) linear(module string, in, out int) {
	t.add(module+".weight", model.Normal, out, in)
	t.add(module+".bias", model.Zero, out)
}

func (t *paramTable) mlp(prefix string, m visionfamily.MLP, in, width, out int) {
	if m.Activation == visionfamily.SwiGLU {
		t.linear(prefix+m.Gate, in, width)
	}
	t.linear(prefix+m.Up, in, width)
	t.linear(prefix+m.Down, width, out)
}
