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

	Positions [][3]int `json:"positions"` // of M-RoPE; only in Images
}

// LoadPrefixes reads the results for a case's name.
func LoadPrefixes(name string) (*Prefixes, error) {
	var p Prefixes
	_, err := readCase("prefixes", name, &p, &p.Grads)
	return &p, err
}

// readCase reads a folder of fsdp's test data, and returns its path.
func readCase(kind, name string, to any, grads *map[string][]float32) (dir string, err error) {
	root, err := root()
	if err != nil {
		return "", err
	}
	dir = filepath.Join(root, "fsdp", "testdata", kind, name)
	text, err := os.ReadFile(filepath.Join(dir, "case.json"))
	if err != nil {
		return dir, err
	}
	if err := json.Unmarshal(text, to); err != nil {
		return dir, fmt.Errorf("%s: case.json: %w", dir, err)
	}
	tensors, err := readTensors(filepath.Join(dir, "tensors.safetensors"))
	*grads = gradients(tensors)
	return dir, err
}
