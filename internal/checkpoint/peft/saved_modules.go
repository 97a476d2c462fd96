package peft

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/vision"
)

// This file has PEFT's modules_to_save: the base's own parameters that were trained beside the adapters.

func moduleOf(param string) string { return strings.TrimSuffix(param, "."+leaf(param)) }

// ModulesOf returns the modules that own params, without those that are within another of them.
func ModulesOf(params []model.Param) (modules []string) {
	for _, p := range params {
		if module := moduleOf(p.Name); !slices.Contains(modules, module) {
			modules = append(modules, module)
		}
	}
	return slices.DeleteFunc(slices.Clone(modules), func(inner string) bool {
		return slices.ContainsFunc(modules, func(outer string) bool { return strings.HasPrefix(inner, outer+".") })
	})
}

// Saved returns the base's parameters that the adapter replaces, in the order of an export. Overlay reads them.
func (a *Adapter) Saved() []model.Param {
	decoder := slices.DeleteFunc(a.Config.Params(), func(p model.Param) bool { return a.changes.saved[p.Name] == "" })
	return append(decoder, a.changes.tower...)
}

// SavesTower reports whether Saved has a parameter of the vision encoder.
func (a *Adapter) SavesTower() bool { return len(a.changes.tower) > 0 }

// SavesModules reports whether modules_to_save lists any module but the heads of classifiers, which PEFT may add by itself.
func (f *Folder) SavesModules() bool {
	return slices.ContainsFunc(f.config.saved, func(name string) bool { return name != "classifier" && name != "score" })
}

// readSavedTower finds the vision encoder's parameters that modules_to_save selects. It follows readTower.
// An adapter that was trained on the decoder alone has none, even if a name such as norm matches.
func (a *Adapter) readSavedTower(base model.Source) {
	if len(a.towerNames) == 0 {
		return
	}
	v, err := base.Vision()
	if err != nil {
		return // checkOutsideDecoder rejects the tensors
	}
	for _, p := range vision.Params(v, base.Config.Hidden) {
		if a.config.saves(moduleOf(p.Name)) {
			a.changes.tower = append(a.changes.tower, p)
			a.towerNames[p.Name] = cmp.Or(a.towerNames[p.Name], storedName(p.Name, false)) // checkTensors reports it if it is missing
		}
	}
}

// withTiedHead adds the LM head's name for a tied table. PEFT needs both in its files, or it keeps the base's head.
func withTiedHead(saved []model.Param, cfg model.Config) []model.Param {
	if !cfg.Tied || len(saved) == 0 || saved[0].Name != model.EmbedName {
		return saved
	}
	return slices.Concat([]model.Param{{Name: headName, Shape: saved[0].Shape}}, saved)
}

// setSavedFields describes saved in the fields of a configuration. It uses full names, because a short one
// such as norm would match other modules too.
func setSavedFields(fields map[string]any, saved []model.Param, cfg model.Config, nested bool) {
	stored := withTiedHead(saved, cfg)
	if len(stored) > len(saved) {
		fields["ensure_weight_tying"] = true
	}
	modules := ModulesOf(stored)
	for i, module := range modules {
		modules[i] = layout.Rename(module, nested)
	}
	if len(modules) > 0 {
		fields["modules_to_save"] = modules
	}
}

func (x Export) savedEntries() (entries []safetensors.Entry) {
	for _, p := range withTiedHead(x.Saved, x.Model.Config) {
		entry := safetensors.Entry{Name: storedName(p.Name, x.Model.Layout.Multimodal), DType: safetensors.F32}
		for _, n := range p.Shape {
			entry.Shape = append(entry.Shape, int64(n))
		}
		entries = append(entries, entry)
	}
	return entries
}

// writeSaved streams the tensors of savedEntries, since a large model's tables take gigabytes.
func (x Export) writeSaved(w io.Writer) error {
	for _, p := range withTiedHead(x.Saved, x.Model.Config) {
		if p.Name == headName {
			p.Name = x.Model.Config.HeadName()
		}
		values := make([]float32, min(floats.ChunkLen(), p.Len()))
		encoded := make([]byte, 4*len(values))
		for first := 0; first < p.Len(); first += len(values) {
			n := min(len(values), p.Len()-first)
			if err := x.ReadSaved(p.Name, first, values[:n]); err != nil {
				return err
			}
			floats.Encode(encoded, values[:n], safetensors.F32)
			if _, err := w.Write(encoded[:4*n]); err != nil {
				return err
			}
		}
	}
	return nil
}
