package pack

import (
	"errors"
	"math"
)

// PlainMark is the Entry.Branch of plain text in a token file of examples.
const PlainMark = 1

// OnlyText reports whether all documents are plain text, however they are packed.
func (t *File) OnlyText() bool { return !t.Examples || t.wholeText }

func (t *File) isText(doc int32) bool {
	return t.OnlyText() || !t.Pairs && t.storedEntry(doc).Branch == PlainMark
}

// isContinuation reports whether a document is a piece of a text or tree, other than its first.
func (t *File) isContinuation(doc int32) bool { return doc > 0 && t.continues(doc-1) }

// IsPlainText reports whether all documents are plain text. With Settings.WholeRows, HasExamples is true too.
func (d *Dataset) IsPlainText() bool { return d.file.OnlyText() }

// UncutDocuments is Documents without those of replay, in which the pieces of a long text count as one.
func (d *Dataset) UncutDocuments() (n int) {
	for _, doc := range d.ownDocs() {
		if !d.file.isContinuation(doc) {
			n++
		}
	}
	return n
}

// cutLong presents each plain text or tree that exceeds a sequence as several documents that fit.
// A piece of text ends with the first token of the next, so no target is lost. The file itself stays
// independent of the sequence length.
func (t *File) cutLong(length int) error {
	step, hasLongTrees := int64(length-1), false
	var tree []treePiece // of the last document
	var released int64
	pieces := func(doc int32) int64 {
		if at := t.starts[doc]*int64(t.Width) + int64(doc)*indexEntry; max(at-released, released-at) > residentBytes {
			released = at
			t.Release()
		}
		tree = tree[:0]
		switch n := t.Length(doc); {
		case n <= int64(length):
		case t.Entry(doc).Forks > 0:
			tree, hasLongTrees = t.branches(doc).split(tree, int64(length)), true
			return int64(len(tree))
		case t.Entry(doc).Branch == PlainMark:
			return (n - 2 + step) / step
		}
		return 1
	}
	var total int64
	for doc := range int32(t.Documents) {
		total += pieces(doc)
	}
	if total == int64(t.Documents) && !hasLongTrees {
		return nil
	} else if total > math.MaxInt32 {
		return errors.New("data.sequence_length: the text is cut into more than 2^31-1 pieces; raise it")
	}
	starts, origins := make([]int64, 0, total+1), make([]int32, 0, total)
	if hasLongTrees {
		t.pieces = make([]treePiece, total)
	}
	for doc := range int32(t.Documents) {
		for k := range pieces(doc) {
			start := t.starts[doc] + k*step
			if len(tree) > 0 {
				start, t.pieces[len(starts)] = t.starts[doc], tree[k]
			}
			starts, origins = append(starts, start), append(origins, doc)
		}
	}
	t.starts = append(starts, int64(t.tokens))
	t.origins = origins
	t.Documents = uint64(total)
	t.Release()
	return nil
}
