package hf_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/model"
)

func mixture() model.Config {
	c := tiny(false)
	c.Family = "qwen3_moe"
	c.QKVBias = false
	c.QKNorm = true
	c.MLP = 0
	c.Experts = model.Experts{Count: 3, Chosen: 2, Width: 5}
	return c
}

func TestExpertsAreReadAndExportedInEitherForm(t *testing.T) {
	cfg := mixture()
	for name, fused := range map[string][]string{"2.down_proj.weight": nil, "2.up_proj.weight": {"down_proj"}, "gate_up_proj": {"gate_up_proj", "down_proj"}} {
		x, name := export(cfg), "model.layers.1.mlp.experts."+name
		x.Layout.Fused, x.MaxShard = fused, 1000
		dir := written(t, x)
		sameBits(t, load(t, dir, cfg), formula(cfg))
		files, err := safetensors.OpenDir(dir)
		check(t, err)
		w, err := hf.OpenWeights(dir, cfg)
		check(t, err)
		if !slices.Contains(files.Names(), name) || !slices.Equal(w.Layout().Fused, fused) {
			t.Errorf("the layout is %+v, and the tensors are %v, want %s", w.Layout(), files.Names(), name)
		}
		check(t, files.Close())
		check(t, w.Close())
	}
}

func TestMissingOrMisshapenExpertGetsOneError(t *testing.T) {
	const name = "model.layers.1.mlp.experts.2.up_proj.weight"
	cfg := mixture()
	file, err := safetensors.Open(filepath.Join(written(t, export(cfg)), safetensors.SingleFile))
	check(t, err)
	defer file.Close()
	for want, damage := range map[string]func(directory){
		name + " is missing, expected with the shape [5 16]": func(d directory) { d.remove(name) },
		name + " has the shape [16 5], expected [5 16]":      func(d directory) { d.change(name, func(x *tensor) { x.shape = []int64{16, 5} }) },
	} {
		d := directory{safetensors.SingleFile: {}}
		for _, stored := range file.Names() {
			x, _ := file.Tensor(stored)
			d[safetensors.SingleFile][stored] = tensor{x.DType, x.Shape, x.Data}
		}
		damage(d)
		_, err := hf.OpenWeights(d.write(t), cfg)
		says(t, err, want)
		if strings.Count(err.Error(), "tensor ") != 1 {
			t.Errorf("more than one tensor is named: %v", err)
		}
	}
}
