package pack

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/data/packed"
)

// PackExamples returns the examples of a pack. An example's ID is its document, and a prefix's ID its group.
// Like the other methods in this file, it needs HasExamples.
func (d *Dataset) PackExamples(epoch, pack int) packed.Sequence {
	e := d.epoch(epoch)
	k := e.pack(pack)
	examples := make(packed.Sequence, 0, d.bounds[k+1]-d.bounds[k])
	trees, ok := d.packer.(*treePacker)
	if !ok {
		for _, doc := range e.docs[d.bounds[k]:d.bounds[k+1]] {
			examples = append(examples, packed.Example{ID: int(doc), Rows: d.size(doc)})
		}
		return examples
	}
	for _, m := range trees.slots(k) {
		class := trees.plan.classOf(m)
		examples = append(examples, packed.Example{
			ID: int(e.docs[m]), Rows: int(class.rows), Shared: int(trees.plan.shared[m]), Prefixes: trees.plan.prefixesOf(class.group),
		})
	}
	return examples
}

// prefixesOf returns the prefixes of a group and of those that contain it, the shortest first.
func (p *treePlan) prefixesOf(group int32) (prefixes []packed.Prefix) {
	for ; group > 0; group = p.prefixes[group].parent {
		prefixes = append(prefixes, packed.Prefix{ID: int(group), Rows: int(p.prefixes[group].depth)})
	}
	slices.Reverse(prefixes)
	return prefixes
}

// FindImages sets the examples' ImageRows and ImageEnd, for which it reads their tokens.
func (d *Dataset) FindImages(examples packed.Sequence) {
	for i := range examples {
		x := &examples[i]
		doc := int32(x.ID)
		if d.file.replayed(doc) != nil { // its text may have ids above those of the file
			continue
		}
		from, to := d.window(doc)
		for at := from; at < to; at++ {
			if d.file.isImage(doc, at) {
				x.ImageRows++
				x.ImageEnd = int(at-from) + 1
			}
		}
	}
}

// ReadExamples fills dst with any of the dataset's examples, and then with padding.
func (d *Dataset) ReadExamples(examples packed.Sequence, dst Pack) {
	w := rowtree.Writer{Start: dst.Start, Pos: dst.Pos}
	filled := 0
	for _, x := range examples {
		if d.SharesPrefixes() {
			d.readSubtree(int32(x.ID), int64(x.Shared), dst, &w)
			filled = w.Rows() // a replayed reply may be shorter than its planned rows
		} else {
			filled += d.readExample(int32(x.ID), filled, dst)
		}
	}
	dst.applyMask(filled)
	d.finishPack(dst, filled)
}

// PairAt locates a preference pair whose unshared rows start at that row.
func (d *Dataset) PairAt(x packed.Example, row int) Pair {
	return d.locatePair(int32(x.ID), row-x.Shared)
}
