package pack

import (
	"slices"
	"sort"
)

// streamPacker packs plain text. The stream of an epoch is its documents, each
// followed by end-of-text, and pack k is its positions [k·S, (k+1)·S).
type streamPacker struct{ *Dataset }

// markEvery is the number of documents per stored stream position. Storing all
// would cost 8 bytes per document and epoch.
const markEvery = 16

func (p streamPacker) order(number int) *epoch {
	e := &epoch{number: number, docs: p.docs, marks: make([]int64, 0, len(p.docs)/markEvery+1)}
	if p.shuffle {
		e.docs, e.packs = p.shuffledDocs(p.orderSeed(), number), p.shuffledPacks(number)
	}
	var at int64
	for docs := range slices.Chunk(e.docs, markEvery) {
		e.marks = append(e.marks, at)
		for _, doc := range docs {
			at += p.file.Length(doc)
		}
	}
	return e
}

// locate returns the index in e.docs of the document at a stream position, and
// the offset within it.
func (p streamPacker) locate(e *epoch, position int64) (i int, offset int64) {
	mark := sort.Search(len(e.marks), func(i int) bool { return e.marks[i] > position }) - 1
	i, offset = mark*markEvery, position-e.marks[mark]
	for ; i < len(e.docs) && offset >= p.file.Length(e.docs[i]); i++ {
		offset -= p.file.Length(e.docs[i])
	}
	return i, offset
}

// valid reads no tokens: every position has a target, except a document's last.
func (p streamPacker) valid(e *epoch, pack int) int {
	from := int64(pack) * int64(p.length)
	to := min(from+int64(p.length), p.tokens)
	first, _ := p.locate(e, from)
	last, _ := p.locate(e, to)
	return int(to-from) - (last - first)
}

func (p streamPacker) read(e *epoch, pack int, dst Pack) (filled int) {
	i, skip := p.locate(e, int64(pack)*int64(p.length))
	for ; filled < p.length && i < len(e.docs); i, skip = i+1, 0 {
		doc := e.docs[i]
		left := p.file.Length(doc) - skip
		n := int(min(left, int64(p.length-filled)))
		p.file.Copy(dst.IDs[filled:filled+n], doc, skip)
		dst.setDocument(filled, n)
		filled += n
		if int64(n) < left {
			// The document continues in another pack, so its next token is still a target.
			p.file.Copy(dst.Targets[filled-1:filled], doc, skip+int64(n))
		}
	}
	return filled
}
