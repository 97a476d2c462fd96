package peft

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

const headName = headModule + ".weight"

// baseChanges is what adapters do to the base besides model.AdapterSpec: they replace
// whole parameters, and adapt the embedding or the head. Overlay applies both as weights are read.
type baseChanges struct {
	saved   map[string]string     // the stored tensor that replaces a parameter
	updates []model.AdapterModule // on the embedding and the head, both as [vocabulary, hidden] matrices
	unused  []string              // stored tables that saved ones supersede
	tower   []model.Param         // the vision encoder's parameters in saved
}

// updateTensors returns the right and left factors of an update. Those of the embedding are transposed.
func updateTensors(m model.AdapterModule) (right, left model.AdapterTensor) {
	if m.Name == embedModule {
		return model.AdapterTensor{Name: m.Name + ".lora_embedding_B", Rows: m.In, Cols: m.Rank},
			model.AdapterTensor{Name: m.Name + ".lora_embedding_A", Rows: m.Rank, Cols: m.Out}
	}
	return model.AdapterTensor{Name: m.A(), Rows: m.Rank, Cols: m.In}, model.AdapterTensor{Name: m.B(), Rows: m.Out, Cols: m.Rank}
}

// readBaseChanges finds the changes in the adapter's file. It sets the vocabulary of a.Config
// to that of the saved tables, and unties the head if it differs from the embedding.
func (a *Adapter) readBaseChanges(file *safetensors.File) error {
	cfg, c := &a.Config, &a.changes
	c.saved = map[string]string{}
	for _, p := range c.tower {
		c.saved[p.Name] = a.towerNames[p.Name]
	}
	find := func(names ...string) (found []string) {
		for _, name := range names {
			if _, ok := file.Tensor(storedName(name, a.nested)); ok {
				found = append(found, storedName(name, a.nested))
			}
		}
		return found
	}
	tables, shared := []string{embedModule, headModule}, ""
	for _, module := range tables {
		// PEFT saves the base's tables too if it adapts or resizes one. A tied base has one for both.
		own := find(module+".base_layer.weight", module+".token_adapter.base_layer.weight", module+".original_module.weight")
		copies := find(module+".modules_to_save.weight", module+".weight")
		if !a.config.saves(layout.Rename(module, a.nested)) && len(find(module+".original_module.weight")) == 0 {
			own, copies = append(own, copies...), nil
		}
		if all := append(copies, own...); len(all) > 0 {
			c.saved[module+".weight"], c.unused = all[0], append(c.unused, all[1:]...)
		}
		if len(own) > 0 && cfg.Tied && shared == "" {
			shared = own[0]
		}
	}
	for _, p := range append(cfg.Params(), model.Param{Name: headName}) {
		if module := moduleOf(p.Name); c.saved[p.Name] == "" && a.config.saves(layout.Rename(module, a.nested)) {
			c.saved[p.Name] = storedName(p.Name, a.nested) // checkTensors reports it if it is missing
		}
	}
	var data [2][]byte
	for i, module := range tables {
		if c.saved[module+".weight"] == "" && shared != "" {
			c.saved[module+".weight"] = shared
		}
		if t, ok := file.Tensor(c.saved[module+".weight"]); ok && len(t.Shape) == 2 && len(t.Data) > 0 {
			cfg.Vocab, data[i] = int(t.Shape[0]), t.Data
		}
	}
	for _, module := range tables {
		m, name := model.AdapterModule{Name: module, In: cfg.Hidden, Out: cfg.Vocab}, layout.Rename(module, a.nested)
		if right, left := updateTensors(m); len(find(right.Name, left.Name)) > 0 || a.config.selects(name, -1, false) {
			if m.Rank, m.Scale = a.config.hyperparameters(name); m.Rank < 1 || m.Rank > maxRank {
				return rankError(name, m.Rank)
			}
			c.updates = append(c.updates, m)
		}
	}
	if cfg.Vocab > max(a.base.Vocab, a.Base.Vocab) && (data[0] == nil || data[1] == nil) {
		return fmt.Errorf("the adapter has %d tokens and its base %d, but it holds only one of the embedding and the head; save it again with save_embedding_layers=True", cfg.Vocab, a.base.Vocab)
	}
	if cfg.Tied = cfg.Tied && len(c.updates) == 0 && bytes.Equal(data[0], data[1]); cfg.Tied && data[0] != nil {
		c.unused = append(c.unused, c.saved[headName])
		delete(c.saved, headName)
	}
	if a.base.Tied && !cfg.Tied && len(a.config.tokens)+len(a.config.tokensByLayer) > 0 {
		return errors.New("trainable_token_indices: not supported beside a head that differs from the tied embedding; " + mergeFix)
	}
	return nil
}

// expected returns the shape of each tensor that the changes read, by its stored name.
func (a *Adapter) expected() map[string][]int {
	shapes := map[string][]int{}
	for _, p := range a.Saved() {
		shapes[a.changes.saved[p.Name]] = p.Shape
	}
	for _, t := range a.tensors() {
		shapes[t.stored] = t.shape
	}
	return shapes
}

// tensors lists the low-rank matrices and the token rows, as the file has them.
func (a *Adapter) tensors() []fileTensor {
	stored := *a.Spec
	stored.Modules = nil
	for _, m := range a.Spec.Modules {
		if a.pairs[m.Name] == nil {
			stored.Modules = append(stored.Modules, m)
		}
		for _, p := range a.pairs[m.Name] {
			stored.Modules = append(stored.Modules, p.AdapterModule)
		}
	}
	list := fileTensors(&stored, a.Config.Hidden, a.nested)
	for i, t := range list {
		list[i].stored = cmp.Or(a.towerNames[t.Name], t.stored)
	}
	for _, m := range a.changes.updates {
		right, left := updateTensors(m)
		list = append(list, plainTensor(right, a.nested), plainTensor(left, a.nested))
	}
	return list
}

// CheckPlain returns an error if the adapter changes its base in ways that Spec and modules_to_save do not describe.
// action is what cannot be done then, such as "trained further".
func (a *Adapter) CheckPlain(action string) error {
	var part string
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(a.changes.saved)), func(name string) bool {
		return layout.IsVision(name) || a.config.saves(layout.Rename(moduleOf(name), a.nested))
	})
	switch {
	case len(a.changes.updates) > 0:
		part = leaf(a.changes.updates[0].Name) + " among its target_modules"
	case len(names) > 0:
		part = "its own " + names[0] + " outside modules_to_save, as after resizing the embedding"
	default:
		return nil
	}
	return fmt.Errorf("the adapter %s cannot be %s, because it has %s; merge it with `gofsdp checkpoint export %[1]s DIR`, and use that model", a.Dir, action, part)
}

// Overlay returns the frozen weights of a.Config: those that base reads, with the adapter's saved
// parameters and its updates of the embedding and the head. tensors are from Load. The caller calls
// done after the last read.
func (a *Adapter) Overlay(base ReadFunc, tensors Tensors) (_ ReadFunc, done func(), _ error) {
	file, err := a.openWeights()
	if err != nil {
		return nil, nil, err
	}
	if a.checkTensors(file) != nil {
		return nil, nil, errors.Join(a.changedError(), file.Close())
	}
	base = Reshape(base, a.base, a.Config)
	type update struct {
		model.AdapterModule
		right, left []float32
	}
	updates := map[string]update{}
	for _, m := range a.changes.updates {
		right, left := updateTensors(m)
		u := update{m, tensors[right.Name], tensors[left.Name]}
		if m.Name == embedModule {
			u.right, u.left = transpose(u.right, right.Cols), transpose(u.left, left.Cols)
		}
		updates[m.Name+".weight"] = u
	}
	return func(param string, first int, dst []float32) {
		if name, ok := a.changes.saved[param]; ok {
			t, _ := file.Tensor(name)
			size := int(t.DType.Size())
			floats.Decode(dst, t.Data[first*size:][:len(dst)*size], t.DType)
		} else {
			base(param, first, dst)
		}
		if u, ok := updates[param]; ok {
			floats.InPieces(len(dst), func(begin, end int) { addUpdate(dst[begin:end], first+begin, u.AdapterModule, u.right, u.left) })
		}
	}, func() { file.Close() }, nil
}

func (a *Adapter) changedError() error {
	return fmt.Errorf("%s changed while it was in use; try again", filepath.Join(a.Dir, hfcache.AdapterWeightsFile))
}

func transpose(values []float32, cols int) []float32 {
	out, rows := make([]float32, len(values)), len(values)/cols
	for i, v := range values {
		out[i%cols*rows+i/cols] = v
	}
	return out
}
