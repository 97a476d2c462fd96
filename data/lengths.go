package data

import "iter"

// Lengths yields the number of tokens of each document, before truncation.
func (d *Dataset) Lengths() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		for _, e := range d.file.entries(d.docs) {
			if !yield(e.tokens) {
				return
			}
		}
	}
}

// HasExamples reports whether the documents are chats or prompt/completion pairs, which
// are packed whole, rather than plain text.
func (d *Dataset) HasExamples() bool { return d.file.examples }
