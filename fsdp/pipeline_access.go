package fsdp

import "slices"

// ringAccess adapts the verifier's rules for prog to one stage of a ring.
func (p *Plan) ringAccess(prog *Program, d accessRules) accessRules {
	micro := p.isMicroBatch(prog)
	skipped := map[span]bool{}
	if !p.stageRotates() && !p.hasImages() {
		skipped[p.span(p.in.Cos)], skipped[p.span(p.in.Sin)] = true, true
	}
	for _, s := range p.remoteAdapters() {
		weights := p.trainedUnit(s.Unit).shard(p)
		skipped[p.span(weights.Slice(int64(s.Off), int64(s.Len())))] = true
		if micro && prog != &p.Micro[0] {
			skipped[p.span(p.gradient(s.Unit, extent{s.Off, s.Off + s.Len()}))] = true
		}
	}
	if prog == &p.Micro[0] && p.adapterUnit != 0 { // one Fill zeroes several adapters
		d.mayWrite = append(d.mayWrite, p.Buffers[p.trainedUnit(p.adapterUnit).gradient-1].span())
	}
	isSkipped := func(s span) bool { return skipped[s] }
	d.reads = slices.DeleteFunc(d.reads, isSkipped)
	if micro {
		d.writes = slices.DeleteFunc(d.writes, isSkipped)
	}
	return d
}

// isMicroBatch reports whether prog has a backward pass.
func (p *Plan) isMicroBatch(prog *Program) bool {
	return prog == &p.Micro[0] || prog == &p.Micro[1] || prog == &p.LastMicro
}

// stageRotates reports whether any of this stage's blocks applies RoPE, and so reads the rotary tables.
func (p *Plan) stageRotates() bool {
	for _, l := range p.blocksOf(p.stage()) {
		if p.Model.Sublayers(l)[0].Rotary {
			return true
		}
	}
	return false
}
