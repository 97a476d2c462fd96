package layout

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/model"
)

// ExpertParams are the parameters that hold a block's routed experts.
var ExpertParams = []string{"gate_up_proj", "down_proj"}

// FindFused returns the ExpertParams that a decoder's tensors hold whole.
func FindFused(tensors []string) (fused []string) {
	for _, param := range ExpertParams {
		if slices.ContainsFunc(tensors, func(name string) bool { return strings.HasSuffix(name, ".experts."+param) && !IsCopied(name) }) {
			fused = append(fused, param)
		}
	}
	return fused
}

var separateExpert = lazyregexp.New(`\.mlp\.experts\.\d+\.`)

// IsSeparateExpert reports whether a tensor belongs to one routed expert alone.
func IsSeparateExpert(name string) bool { return separateExpert.MatchString(name) }

// IsTransposed reports whether a parameter's matrices are stored transposed.
func (l Layout) IsTransposed(param string) bool {
	_, fused, _ := strings.Cut(param, ".experts.")
	return slices.Contains(l.Transposed, fused)
}

// Tensors returns the tensors that store a parameter, under the decoder's own names. They have
// equal sizes, and the parameter is their concatenation, unless it IsTransposed.
func (l Layout) Tensors(p model.Param) []model.Param {
	if l.IsTransposed(p.Name) {
		p.Shape = []int{p.Shape[0], p.Shape[2], p.Shape[1]}
	}
	module, fused, ok := strings.Cut(p.Name, ".experts.")
	if !ok || slices.Contains(l.Fused, fused) {
		return []model.Param{p}
	}
	parts := []string{fused}
	if fused == "gate_up_proj" {
		parts = []string{"gate_proj", "up_proj"}
	}
	var list []model.Param
	for e := range p.Shape[0] {
		for _, part := range parts {
			list = append(list, model.Param{
				Name:  fmt.Sprintf("%s.experts.%d.%s.weight", module, e, part),
				Shape: []int{p.Shape[1] / len(parts), p.Shape[2]},
			})
		}
	}
	return list
}
