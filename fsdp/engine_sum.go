package fsdp

import "github.com/gofsdp/gofsdp/device"

// bulkSumLen is the number of values in one all-reduce of Plan.bulkSum.
const bulkSumLen = 8192

// sumsInBulk reports whether the plan has a second, larger all-reduce for Engine.Sum. Ranks exchange tables of
// replies and losses with it, which would take thousands of runs of Plan.Agree.
func (p *Plan) sumsInBulk() bool {
	return p.Mesh.Size() > 1 && (p.Eval || p.Decoding.Seqs > 0)
}

// sumsHostValues reports whether prog is one of the programs of Engine.Sum.
func (p *Plan) sumsHostValues(prog *Program) bool { return prog == &p.Agree || prog == &p.bulkSum }

// sumProgram returns the program that sums n host values in chunks, and the tensor of a chunk.
func (p *Plan) sumProgram(n int) (*Program, device.Tensor) {
	const maxSmallChunks = 4
	if p.sumsInBulk() && n > maxSmallChunks*int(p.agreed.Len) {
		return &p.bulkSum, p.bulk
	}
	return &p.Agree, p.agreed
}
