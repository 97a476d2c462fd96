package floats

import (
	"hash/fnv"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/simd"
	"github.com/gofsdp/gofsdp/internal/safetensors"
)

// ExportType resolves train.export or checkpoint export --precision to f32 or bf16. baseType is the
// type of the pretrained weights, as config.json names it.
//
// A server casts the fine-tune of a bf16 base to bf16 by rounding to nearest, which undoes small updates.
// So auto does that cast itself, with Rounding.
func ExportType(setting, baseType string) string {
	switch {
	case setting != "auto":
		return setting
	case baseType == "bfloat16":
		return "bf16"
	}
	return "f32"
}

// Rounding is the setting of train.export_rounding, and what its auto depends on.
type Rounding struct {
	Setting   string // auto or empty, nearest or stochastic
	Merged    bool   // the weights are a base plus an adapter
	Fresh     bool   // training began with random weights
	Precision string // of training
}

// Stochastic reports whether a bf16 export is rounded stochastically. auto rounds to nearest where
// that loses nothing: fresh weights never lay on the bf16 grid, and full fine-tuning in bf16 was
// trained and evaluated on rounded weights.
func (r Rounding) Stochastic() bool {
	if r.Setting == "nearest" || r.Setting == "stochastic" {
		return r.Setting == "stochastic"
	}
	return r.NearestLoses()
}

// NearestLoses reports whether rounding the f32 weights to nearest, as servers and converters do, would undo training.
func (r Rounding) NearestLoses() bool {
	return r.Merged || !r.Fresh && r.Precision != "bf16"
}

// EncodeWeights writes a parameter's values, from element first on, as dtype.
//
// A pretrained weight is usually a bf16 number, so rounding to nearest removes every update below
// half a step of that grid. Stochastic rounding keeps updates in expectation. Its random bits depend
// only on the name and the index, so the file does not depend on ranks, chunks or threads.
func EncodeWeights(dst []byte, values []float32, dtype safetensors.DType, stochastic bool, param string, first int) {
	if !stochastic || dtype != safetensors.BF16 {
		Encode(dst, values, dtype)
		return
	}
	h := fnv.New64a()
	h.Write([]byte("export " + param))
	key := device.RandomKey(0, h.Sum64())
	if simd.Available {
		simd.RoundStochastically(dst, values, key+uint64(first))
		return
	}
	for i, v := range values {
		le.PutUint16(dst[2*i:], device.StochasticBF16(v, device.RandomAt(key, uint64(first+i))))
	}
}
