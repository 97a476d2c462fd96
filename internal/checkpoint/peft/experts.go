package peft

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// isParameter reports whether PEFT reaches a module only through target_parameters, because
// transformers does not make it an nn.Linear.
func isParameter(m model.AdapterModule) bool { return m.Experts > 0 || m.ChoosesExperts }

// peftKey returns the name that PEFT matches its targets and patterns with.
func peftKey(m model.AdapterModule, nested bool) string {
	if isParameter(m) {
		return layout.Rename(m.Weight(), nested)
	}
	return layout.Rename(m.Name, nested)
}

// fileTensor is a trainable tensor with its name and shape in PEFT's file.
type fileTensor struct {
	model.AdapterTensor
	stored string
	shape  []int
	// interleaved is the number of experts in a B matrix, or else 0. PEFT stores [experts,out,rank]
	// as [out,rank,experts].
	interleaved int
}

func plainTensor(t model.AdapterTensor, nested bool) fileTensor {
	return fileTensor{AdapterTensor: t, stored: storedName(t.Name, nested), shape: []int{t.Rows, t.Cols}}
}

// fileTensors lists spec.Tensors as PEFT stores them. It wraps the experts' module once for each
// adapted parameter, so the tensors have the module's name, and those of the inner wrapper base_layer.
func fileTensors(spec *model.AdapterSpec, hidden int, nested bool) (list []fileTensor) {
	for _, t := range spec.Tensors(hidden) {
		list = append(list, plainTensor(t, nested))
	}
	for i, m := range spec.Modules {
		if m.Experts == 0 {
			continue
		}
		module := strings.TrimSuffix(m.Name, leaf(m.Name))
		if slices.ContainsFunc(spec.Modules[i+1:], func(outer model.AdapterModule) bool { return strings.HasPrefix(outer.Name, module) }) {
			module += "base_layer."
		}
		a, b := &list[2*i], &list[2*i+1]
		a.stored, b.stored = storedName(module+"lora_A.weight", nested), storedName(module+"lora_B.weight", nested)
		b.shape, b.interleaved = []int{m.Out, m.Rank * m.Experts}, m.Experts
	}
	return list
}

// toFile and fromFile convert between the order of the plan's values and that of the file.
func (t fileTensor) toFile(values []float32) []float32 {
	if t.interleaved == 0 {
		return values
	}
	return transpose(values, len(values)/t.interleaved)
}

func (t fileTensor) fromFile(values []float32) []float32 {
	if t.interleaved == 0 {
		return values
	}
	return transpose(values, t.interleaved)
}

// checkExpertLayout rejects the transposed layout of adapters on experts.
func (a *Adapter) checkExpertLayout(file *safetensors.File) error {
	path := filepath.Join(a.Dir, hfcache.AdapterWeightsFile)
	tensors := fileTensors(a.Spec, a.Config.Hidden, a.nested)
	for i, m := range a.Spec.Modules {
		t, _ := file.Tensor(tensors[2*i].stored)
		if m.Experts > 0 && m.In != m.Out && slices.Equal(t.Shape, []int64{int64(m.Experts * m.Rank), int64(m.Out)}) {
			return fmt.Errorf("%s: tensor %s has the shape %v, expected %v: it is in the transposed layout of PEFT 0.18; merge the adapter with that version, and use the merged model",
				path, t.Name, t.Shape, tensors[2*i].shape)
		}
	}
	return nil
}
