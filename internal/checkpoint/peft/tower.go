package peft

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// AdaptsTower reports whether spec has a module in the vision encoder.
func AdaptsTower(spec *model.AdapterSpec) bool {
	return slices.ContainsFunc(spec.Modules, model.AdapterModule.InTower)
}

// WithTower returns a result of NewSpec with new adapters on all linears of the vision encoder v.
// hidden is the decoder's width.
func WithTower(spec *model.AdapterSpec, v model.Vision, hidden, rank int, alpha float64) *model.AdapterSpec {
	with := *spec
	with.Modules = slices.Clone(spec.Modules)
	for _, l := range vision.Linears(v, hidden) {
		module := model.AdapterModule{Name: l.Name, In: l.In, Out: l.Out, Rank: rank, Scale: alpha / float64(rank)}
		with.Modules = append(with.Modules, module)
	}
	return &with
}

// ReadWithTower returns a reader of the parameters of both the decoder and the vision encoder. weights are those of src.
func ReadWithTower(weights *hf.Weights, src model.Source) (ReadFunc, error) {
	v, err := src.Vision()
	if err != nil {
		return nil, err
	}
	return ReadWithKnownTower(weights, src, v)
}

// ReadWithKnownTower is ReadWithTower for the vision encoder v. It reads no file of src.
func ReadWithKnownTower(weights *hf.Weights, src model.Source, v model.Vision) (ReadFunc, error) {
	tower, err := weights.Vision(v, src.Config.Hidden)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", src.Dir, err)
	}
	return func(param string, first int, dst []float32) {
		if layout.IsVision(param) {
			tower(param, first, dst)
		} else {
			weights.Read(param, first, dst)
		}
	}, nil
}

// towerModules returns the adapters that the configuration selects in the vision encoder of base.
// peftName returns a module's name in the model that PEFT saw, or "" if the adapter has no tensors for it.
func (f *Folder) towerModules(base model.Source, peftName func(module string) string) (modules []model.AdapterModule, _ error) {
	v, err := base.Vision()
	if err != nil {
		return nil, fmt.Errorf("the adapter %s changes a vision encoder, and its base does not match: %w", f.Dir, err)
	}
	for _, l := range vision.Linears(v, base.Config.Hidden) {
		name := peftName(l.Name)
		if name == "" || !f.config.targets.allLinear && !f.config.selects(name, towerLayer(l.Name), true) {
			continue
		}
		m := model.AdapterModule{Name: l.Name, In: l.In, Out: l.Out}
		if m.Rank, m.Scale = f.config.hyperparameters(name); m.Rank < 1 || m.Rank > maxRank {
			return nil, fmt.Errorf("%s: %w", filepath.Join(f.Dir, hfcache.AdapterConfigFile), rankError(name, m.Rank))
		}
		modules = append(modules, m)
	}
	return modules, nil
}

// towerLayer returns the index of a module's block in the vision encoder, or -1 for a merger.
func towerLayer(module string) (layer int) {
	if _, err := fmt.Sscanf(module, model.TowerPrefix+"blocks.%d.", &layer); err != nil {
		return -1
	}
	return layer
}

// SpecWithTower is Spec for an adapter that also has modules in the vision encoder of base.
func (f *Folder) SpecWithTower(base model.Source) (*model.AdapterSpec, error) {
	tower, err := f.towerModules(base, func(module string) string { return module })
	if err != nil {
		return nil, err
	}
	return f.spec(base.Config, contents{has: func(string) bool { return true }, tower: tower})
}

// readTower returns the file's adapters on the vision encoder, and sets a.towerNames. It returns none if
// they have no effect: PEFT's all-linear adds them, and training on text leaves every B at zero.
func (a *Adapter) readTower(file *safetensors.File, base model.Source) ([]model.AdapterModule, error) {
	a.towerNames = map[string]string{}
	trained := false
	for _, name := range file.Names() {
		if layout.IsVision(name) {
			a.towerNames[layout.CopiedName(name)] = name
			t, _ := file.Tensor(name)
			trained = trained || strings.HasSuffix(name, ".lora_B.weight") && !isZero(t)
		}
	}
	if !trained {
		return nil, nil
	}
	return a.towerModules(base, func(module string) string {
		stored, _, _ := strings.Cut(a.towerNames[model.AdapterModule{Name: module}.B()], ".lora_")
		return strings.TrimPrefix(stored, tensorPrefix)
	})
}

// checkOutsideDecoder rejects tensors of a vision encoder or an mtp layer, unless they belong to the
// modules in tower, are saved parameters, or have no effect.
func (a *Adapter) checkOutsideDecoder(file *safetensors.File, tower []model.AdapterModule) error {
	supported := map[string]bool{}
	for _, p := range a.changes.tower {
		supported[p.Name] = true
	}
	for _, m := range tower {
		supported[m.A()] = true
		supported[m.B()] = true
	}
	for _, name := range file.Names() {
		if !layout.IsCopied(name) || supported[layout.CopiedName(name)] {
			continue
		}
		module, _, isLoRA := strings.Cut(name, ".lora_")
		b, ok := file.Tensor(module + ".lora_B.weight")
		if !isLoRA || !ok || !isZero(b) {
			return fmt.Errorf("%s: tensor %s changes the vision encoder or the mtp layer in an unsupported way: outside the decoder, "+
				"only the encoder's linear layers in target_modules can have adapters, and not its patch projection; %s",
				filepath.Join(a.Dir, hfcache.AdapterWeightsFile), name, mergeFix)
		}
	}
	return nil
}
