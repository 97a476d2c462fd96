package data

import (
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/data/packed"
)

func init() {
	packed.SourceOf = func(dataset any) packed.Source { return exampleSource{dataset.(*Dataset)} }
}

// exampleSource implements packed.Source. An example's ID is its document, and a prefix's ID its group.
type exampleSource struct{ set *Dataset }

func (s exampleSource) Pack(epoch, pack int) packed.Sequence {
	d := s.set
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

func (s exampleSource) FindImages(examples packed.Sequence) {
	for i := range examples {
		x := &examples[i]
		doc := int32(x.ID)
		if s.set.file.replayed(doc) != nil { // its text may have ids above those of the file
			continue
		}
		from, to := s.set.window(doc)
		for at := from; at < to; at++ {
			if s.set.file.isImage(doc, at) {
				x.ImageRows++
				x.ImageEnd = int(at-from) + 1
			}
		}
	}
}

func (s exampleSource) Longest() (longest int) {
	for _, doc := range s.set.docs {
		longest = max(longest, int(s.set.file.length(doc)))
	}
	return longest
}

func (s exampleSource) Read(examples packed.Sequence, buffer packed.Buffer) {
	d, dst := s.set, Pack(buffer)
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

func (s exampleSource) Pair(x packed.Example, row int) packed.Pair {
	return s.set.locatePair(int32(x.ID), row-x.Shared)
}
