package pack

import "iter"

// Lengths yields the number of tokens of each document, before truncation. Plain text beside
// examples is cut to fit any sequence, so it counts as documents of at most 512 tokens.
//
// A chat that is a tree has the tokens of all its branches, up to twice its longest path: in
// sequences of that length, splitting it costs little.
func (d *Dataset) Lengths() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		const textPart = 512
		for doc, e := range d.Entries() {
			if d.file.isLaterPiece(doc) {
				continue
			}
			if e.Forks > 0 {
				e.Tokens = min(e.Tokens, 2*d.file.positions(doc, e))
			}
			for ; !d.file.OnlyText() && d.file.isText(doc) && e.Tokens > textPart; e.Tokens -= textPart {
				if !yield(textPart) {
					return
				}
			}
			if !yield(e.Tokens) {
				return
			}
		}
	}
}

// HasExamples reports whether the documents are packed whole: as chats and prompt/completion pairs
// are, and plain text beside them or with Settings.WholeRows.
func (d *Dataset) HasExamples() bool { return d.file.Examples }

// TextLengths returns the number of tokens of each plain-text document of both splits, before it is cut.
func (s *Sets) TextLengths() (lengths []int64) {
	for doc := range int32(s.File.Documents) {
		if s.File.isText(doc) && !s.File.isContinuation(doc) {
			lengths = append(lengths, s.File.storedEntry(doc).Tokens)
		}
	}
	return lengths
}

// LongestExample returns a sequence length that cuts none of the examples.
func (d *Dataset) LongestExample() (longest int) {
	for _, doc := range d.docs {
		longest = max(longest, int(d.file.Length(doc)))
	}
	return longest
}

// LongestPath returns the tokens of the longest preference pair, or of the longest reply with its prompt.
func (t *File) LongestPath() (longest int64) {
	for doc := range int32(t.Documents) {
		if t.Pairs {
			longest = max(longest, t.Length(doc))
		} else {
			longest = max(longest, t.branches(doc).longestPath())
		}
	}
	return longest
}
