package fsdp

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// DescribeStage lists this rank's blocks by kind, such as "1 attention, 3 recurrent (recompute block)".
// Stages with the same description have about the same work. It is empty unless the plan is a Pipeline.
func (p *Plan) DescribeStage() string {
	if !p.usesRing() {
		return ""
	}
	counts := map[string]int{}
	recompute := p.recomputeKinds()
	first := p.firstTrainedBlock()
	trained := p.partsByBlock()
	for _, layer := range p.blocksOf(p.stage()) {
		kind := "attention"
		if p.Model.Sublayers(layer)[0].State > 0 {
			kind = "recurrent"
		}
		if layer < first {
			kind += " (forward only)"
		} else if recompute[layer] != "" {
			kind += fmt.Sprintf(" (recompute %s)", recompute[layer])
		}
		if trained[layer] > 0 {
			kind += fmt.Sprintf(" (%d trained parameters)", trained[layer])
		}
		counts[kind]++
	}
	var parts []string
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprint(counts[kind], " ", kind))
	}
	return strings.Join(parts, ", ")
}
