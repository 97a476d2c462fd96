package pack

import (
	"bytes"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/rowtree"
)

// A preference pair is one document: the prompt, the chosen answer, the prompt's last token
// again, and the rejected answer. In a pack it is a prefix tree with two leaves. Both start
// with the prompt's last token, because a position has only one target.

// pairShape is the part of a pair that is used.
type pairShape struct {
	trunk  int64   // positions that both answers share
	leaves [2]leaf // chosen, rejected
}

// leaf has the inputs [from, from+rows) of a document. Its targets are one token later.
type leaf struct{ from, rows int64 }

func (s pairShape) rows() int64 { return s.trunk + s.leaves[0].rows + s.leaves[1].rows }

// shapeOf cuts the ends of a pair's answers, the longer one first, until the pair fits a pack.
func (d *Dataset) shapeOf(e Entry) pairShape {
	trunk := e.First - 1
	chosen := e.Branch - e.First
	rejected := e.Tokens - e.Branch - 1
	room := max(int64(d.length)-trunk, 0)
	limit := max(room/2, room-min(chosen, rejected))
	return pairShape{trunk, [2]leaf{{trunk, min(chosen, limit)}, {e.Branch, min(rejected, limit)}}}
}

// answersDiffer reports whether the answers still have targets and differ after truncation.
func (d *Dataset) answersDiffer(doc int32) bool {
	var tokens [2][]byte
	for i, l := range d.shapeOf(d.file.Entry(doc)).leaves {
		if d.file.countTargets(doc, l.from, l.from+l.rows+1) == 0 {
			return false
		}
		tokens[i] = d.file.raw(doc, int32(l.from), int32(l.from+l.rows+1))
	}
	return !bytes.Equal(tokens[0], tokens[1])
}

// readPair adds a pair without its first shared positions.
func (d *Dataset) readPair(doc int32, shared int64, dst Pack, w *rowtree.Writer) {
	s := d.shapeOf(d.file.Entry(doc))
	d.readRows(doc, shared, s.trunk+s.leaves[0].rows, shared, dst, w)
	d.readRows(doc, s.leaves[1].from, s.leaves[1].from+s.leaves[1].rows, s.trunk, dst, w)
}

// HasPairs reports whether the documents are preference pairs.
func (d *Dataset) HasPairs() bool { return d.file.Pairs }

// Pair locates a preference pair in a pack.
type Pair struct {
	Index int // in the dataset, below Documents; the same in every epoch, and for the copies of a repeated pair
	// Positions [Start, Branch) have the chosen answer's targets, and [Branch, End) the rejected one's.
	Start, Branch, End int
	ChosenTargets      int
	RejectedTargets    int
}

// AppendPairs appends the pairs of a pack to dst. It needs HasPairs.
func (d *Dataset) AppendPairs(dst []Pair, epoch, pack int) []Pair {
	p := d.packer.(*treePacker)
	e := d.epoch(epoch)
	at := 0
	for _, m := range p.slots(e.pack(pack)) {
		pair := d.locatePair(e.docs[m], at-int(p.plan.shared[m]))
		dst = append(dst, pair)
		at = pair.End
	}
	return dst
}

// locatePair returns a pair that would start at that position if its whole prompt preceded its answers.
func (d *Dataset) locatePair(doc int32, at int) Pair {
	s := d.shapeOf(d.file.Entry(doc))
	pair := Pair{Start: at + int(s.trunk)}
	pair.Index, _ = slices.BinarySearch(d.docs, doc)
	pair.Branch = pair.Start + int(s.leaves[0].rows)
	pair.End = pair.Branch + int(s.leaves[1].rows)
	pair.ChosenTargets = d.file.countTargets(doc, s.trunk, s.trunk+s.leaves[0].rows+1)
	pair.RejectedTargets = d.file.countTargets(doc, s.leaves[1].from, s.leaves[1].from+s.leaves[1].rows+1)
	return pair
}
