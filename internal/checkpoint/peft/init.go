package peft

import (
	"hash/fnv"
	"math"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// Initialize returns new matrices for spec's modules, with PEFT's distributions: A is uniform
// in ±1/√In, and B is zero. Each value is a function of seed, name and index.
func Initialize(spec *model.AdapterSpec, seed uint64) Tensors {
	tensors := Tensors{}
	for _, m := range spec.Modules {
		h := fnv.New64a()
		h.Write([]byte(m.A()))
		key, bound := device.RandomKey(seed, h.Sum64()), float32(1/math.Sqrt(float64(m.In)))
		a := make([]float32, max(m.Experts, 1)*m.Rank*m.In)
		for i := range a {
			a[i] = bound * (float32(int64(device.RandomAt(key, uint64(i)))>>40) / (1 << 23))
		}
		tensors[m.A()], tensors[m.B()] = a, make([]float32, max(m.Experts, 1)*m.Out*m.Rank)
	}
	return tensors
}
