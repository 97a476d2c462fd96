package data

// presentAsExamples makes each document of a file of plain text an example that is trained on in
// full, for Settings.WholeRows. The stored file does not change, so both packings share one cache entry.
func (t *tokenFile) presentAsExamples() { t.examples, t.wholeText = true, true }

// onlyText reports whether all documents are plain text, however they are packed.
func (t *tokenFile) onlyText() bool { return !t.examples || t.wholeText }

func (t *tokenFile) isText(doc int32) bool {
	return t.onlyText() || !t.pairs && t.storedEntry(doc).branch == plainMark
}

// isContinuation reports whether a document is a piece of a text or tree, other than its first.
func (t *tokenFile) isContinuation(doc int32) bool { return doc > 0 && t.continues(doc-1) }

// IsPlainText reports whether all documents are plain text. With Settings.WholeRows, HasExamples is true too.
func (d *Dataset) IsPlainText() bool { return d.file.onlyText() }

// TextLengths returns the number of tokens of each plain-text document of both splits, before it is cut.
func (d *Data) TextLengths() (lengths []int64) {
	for doc := range int32(d.file.documents) {
		if d.file.isText(doc) && !d.file.isContinuation(doc) {
			lengths = append(lengths, d.file.storedEntry(doc).tokens)
		}
	}
	return lengths
}
