package fsdp

// A CUDA graph takes GPU memory outside the plan for each of its nodes, and the tower has programs for about 17
// sizes. Only the smallest are captured, because launching takes the largest share of their time.
const (
	maxTowerGraphNodes = 20_000
	// nodesPerTowerStep allows for operations of several kernels, such as attention's backward pass.
	nodesPerTowerStep = 1.25
)

// usesGraphs reports whether a GPU may capture a program's operations as CUDA graphs.
func (p *Plan) usesGraphs(prog *Program) bool {
	pass := p.towerPassOf(prog)
	if pass == nil {
		return true
	}
	if pass.kept.has(prog) { // its addresses change with each image
		return false
	}
	steps := 0
	for _, other := range p.Programs() {
		if smaller := p.towerPassOf(other); smaller != nil && smaller.tokens <= pass.tokens && !smaller.kept.has(other) {
			steps += len(other.Steps)
		}
	}
	return nodesPerTowerStep*float64(steps) <= maxTowerGraphNodes
}
