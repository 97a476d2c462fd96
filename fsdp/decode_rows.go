package fsdp

// DecodeRows returns the rows, with padding, of the pass that generates one token for each of that many
// sequences, up to Decoding.Seqs. It also works for a sketch, which lacks the smaller passes.
func (p *Plan) DecodeRows(sequences int) int {
	rows := p.Decoding.Seqs
	for _, other := range p.Decoding.otherPassRows(p.GPU) {
		if other >= sequences {
			rows = min(rows, other)
		}
	}
	return rows
}
