package data

import "iter"

// Lengths yields the number of tokens of each document, before truncation. Plain text beside
// examples is cut to fit any sequence, so it counts as documents of at most 512 tokens.
//
// A chat that is a tree has the tokens of all its branches, up to twice its longest path: in
// sequences of that length, splitting it costs little.
func (d *Dataset) Lengths() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		const textPart = 512
		for doc, e := range d.file.entries(d.ownDocs()) {
			if d.file.isLaterPiece(doc) {
				continue
			}
			if e.forks > 0 {
				e.tokens = min(e.tokens, 2*d.file.positions(doc, e))
			}
			for ; !d.file.onlyText() && d.file.isText(doc) && e.tokens > textPart; e.tokens -= textPart {
				if !yield(textPart) {
					return
				}
			}
			if !yield(e.tokens) {
				return
			}
		}
	}
}

// HasExamples reports whether the documents are packed whole: as chats and prompt/completion pairs
// are, and plain text beside them or with Settings.WholeRows.
func (d *Dataset) HasExamples() bool { return d.file.examples }
