package peft

import (
	"cmp"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/model"
)

// Under transformers 4, each expert's gate_proj, up_proj and down_proj is a module with its own A
// and B. They are read as one adapter on the stacked parameter that computes the same: an expert's
// A matrices are concatenated, and its B matrices form a block diagonal. The rest is zero.

// expertPair is the adapter on one projection of one expert.
type expertPair struct {
	model.AdapterModule
	expert              int
	firstRank, firstOut int // its place in that expert's stacked matrices
}

// expertPairs returns the adapters that the configuration puts on the experts of a stacked module.
func (c *peftConfig) expertPairs(m model.AdapterModule, file contents) (pairs []expertPair) {
	if m.Experts == 0 || !file.perExpert {
		return nil
	}
	parts := layout.Layout{}.Tensors(model.Param{Name: m.Name, Shape: []int{m.Experts, m.Out, m.In}})
	each, rank := len(parts)/m.Experts, 0
	for i, part := range parts {
		if i%each == 0 {
			rank = 0
		}
		p := model.AdapterModule{Name: strings.TrimSuffix(part.Name, ".weight"), In: m.In, Out: m.Out / each}
		name, stored := layout.Rename(p.Name, file.nested), file.has(p.A()) || file.has(p.B())
		if c.selects(name, m.Layer(), stored) || stored && c.parameters.matches(peftKey(m, file.nested)) {
			p.Rank, p.Scale = c.hyperparameters(name)
			pairs = append(pairs, expertPair{p, i / each, rank, i % each * p.Out})
			rank += p.Rank
		}
	}
	return pairs
}

// stackedModule gives m the rank that holds all pairs, and the first of their scales that is not zero.
func stackedModule(m model.AdapterModule, pairs []expertPair) (model.AdapterModule, error) {
	for _, p := range pairs {
		if p.Rank < 1 || p.Rank > maxRank {
			return m, rankError(p.Name, p.Rank)
		}
		m.Rank, m.Scale = max(m.Rank, p.firstRank+p.Rank), cmp.Or(m.Scale, p.Scale)
	}
	return m, nil
}

// stackExperts replaces the per-expert A and B matrices in values with one stacked A and B for m.
func stackExperts(values Tensors, m model.AdapterModule, pairs []expertPair) {
	a, b := make([]float32, m.Experts*m.Rank*m.In), make([]float32, m.Experts*m.Out*m.Rank)
	for _, p := range pairs {
		copy(a[(p.expert*m.Rank+p.firstRank)*m.In:], values[p.A()])
		scale := float32(p.Scale / cmp.Or(m.Scale, 1))
		for i, v := range values[p.B()] {
			b[(p.expert*m.Out+p.firstOut+i/p.Rank)*m.Rank+p.firstRank+i%p.Rank] = scale * v
		}
		delete(values, p.A())
		delete(values, p.B())
	}
	values[m.A()], values[m.B()] = a, b
}
