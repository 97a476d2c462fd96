package golden

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Images holds transformers' results on examples with images, which tools/golden/model/images.py
// writes. The images' rows have consecutive ids from the vocabulary's size on.
type Images struct {
	Prefixes
	Config []byte         `json:"-"`
	Grids  [][2]int       `json:"grids"` // rows and columns of each image, in tokens
	Greedy []Continuation `json:"greedy"`
}

// LoadImages reads the case of that name.
func LoadImages(name string) (*Images, error) {
	var m Images
	dir, err := readCase("images", name, &m, &m.Grads)
	if err == nil {
		m.Config, err = os.ReadFile(filepath.Join(dir, "config.json"))
	}
	return &m, err
}

// Tower holds PyTorch's steps on the examples of Images, with the vision encoder trained. tools/golden/model/towers.py writes it.
type Tower struct {
	LR      float64 `json:"lr"`
	TowerLR float64 `json:"tower_lr"`
	Clip    float64 `json:"clip"`
	Rank    int     `json:"rank"` // of the adapters, if the case has any

	Grads  map[string][]float32 `json:"-"`      // the encoder's, in the first step
	Losses []float64            `json:"losses"` // by step
	Norms  []float64            `json:"norms"`  // of each step's whole gradient
	Moved  map[string]float64   `json:"moved"`  // the norm of each encoder parameter's change
	Logits []float32            `json:"logits"` // of the first example's last token, after all steps
}

// LoadTower reads the case of that name.
func LoadTower(name string) (*Tower, error) {
	var t Tower
	_, err := readCase("towers", name, &t, &t.Grads)
	return &t, err
}

// VisionWeight is Weight for a parameter of the vision encoder.
func VisionWeight(name string, shape ...int) []float32 {
	if len(shape) == 1 && strings.HasSuffix(name, "weight") {
		return Weight(name+".norm.weight", shape...)
	}
	columns := 1
	for _, n := range shape[1:] {
		columns *= n
	}
	return Weight(name, shape[0], columns)
}

// Patches returns the n patch values of an image, which are uniform in ±1.
func Patches(image, n int) []float32 {
	values := Weight(fmt.Sprintf("image %d.bias", image), n)
	for i := range values {
		values[i] *= 5
	}
	return values
}
