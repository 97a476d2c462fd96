package pack

// SourceSpan is the positions [Start, End) of a pack that hold one document's targets or, of a
// preference pair, the chosen answer's.
type SourceSpan struct {
	Source     int // an index into Settings.Sources
	Start, End int
	Targets    int // the positions that are not masked
}

// Sources is the number of Settings.Sources from which the set was held out. It is 0 for a
// training set, and for one from Settings.Validation.
func (d *Dataset) Sources() int {
	if n := len(d.file.mixture) - 1; n > 0 && !d.shuffle && len(d.file.mixture.part(d.docs, n)) == 0 {
		return n
	}
	return 0
}

// SourceSpans returns the spans of a held-out pack. It needs Sources.
func (d *Dataset) SourceSpans(pack int) (spans []SourceSpan) {
	if d.HasPairs() {
		for _, p := range d.AppendPairs(nil, 0, pack) {
			spans = append(spans, SourceSpan{d.file.mixture.rangeOf(d.docs[p.Index]), p.Start, p.Branch, p.ChosenTargets})
		}
		return spans
	}
	e, at := d.epoch(0), 0
	d.packer.(documentPacker).documents(e, e.pack(pack), func(doc int32, positions, targets int) {
		spans, at = append(spans, SourceSpan{d.file.mixture.rangeOf(doc), at, at + positions, targets}), at+positions
	})
	return spans
}

// documentPacker is a packer of a token file.
type documentPacker interface {
	// documents visits what read writes, in its order.
	documents(e *epoch, pack int, visit func(doc int32, positions, targets int))
}

func (p streamPacker) documents(e *epoch, pack int, visit func(doc int32, positions, targets int)) {
	i, skip := p.locate(e, int64(pack)*int64(p.length))
	for free := int64(p.length); free > 0 && i < len(e.docs); i, skip = i+1, 0 {
		left := p.file.Length(e.docs[i]) - skip
		visit(e.docs[i], int(min(left, free)), int(min(left-1, free)))
		free -= left
	}
}

func (p *examplePacker) documents(e *epoch, pack int, visit func(doc int32, positions, targets int)) {
	for _, doc := range e.docs[p.bounds[pack]:p.bounds[pack+1]] {
		visit(doc, p.size(doc), p.targets(doc))
	}
}

func (p *treePacker) documents(e *epoch, pack int, visit func(doc int32, positions, targets int)) {
	for _, m := range p.slots(pack) {
		doc := e.docs[m]
		from, to := p.neededRows(doc)
		visit(doc, int(to-from)+int(p.file.piece(doc).history-p.plan.shared[m]), p.targets(doc))
	}
}
