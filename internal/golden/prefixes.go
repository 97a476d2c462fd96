package golden

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
)

// Prefixes holds transformers' results on separate examples with common prefixes, which
// tools/golden/model/prefixes.py writes. The model and weights are those of the Case of the same name.
type Prefixes struct {
	Sequences []struct {
		Name     string    `json:"name"`
		Examples []Example `json:"examples"`
	} `json:"sequences"`
	Grads map[string][]float32 `json:"-"` // of the mean loss over all targets, by parameter name
}

// Example is one document. All slices have one element per row.
type Example struct {
	IDs     []int32   `json:"ids"`
	Targets []int32   `json:"targets"` // -1: no target
	Losses  []float32 `json:"losses"`
}

// LoadPrefixes reads the results for a case's name.
func LoadPrefixes(name string) (*Prefixes, error) {
	root, err := root()
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(root, "fsdp", "testdata", "prefixes", name)
	text, err := os.ReadFile(filepath.Join(dir, "case.json"))
	if err != nil {
		return nil, err
	}
	var p Prefixes
	if err := json.Unmarshal(text, &p); err != nil {
		return nil, fmt.Errorf("%s: case.json: %w", dir, err)
	}
	tensors, err := readTensors(filepath.Join(dir, "tensors.safetensors"))
	p.Grads = gradients(tensors)
	return &p, err
}
