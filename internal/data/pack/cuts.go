package pack

import (
	"fmt"
	"iter"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// textCuts are the places where a plain-text document continues in another sequence: before its token
// number first, and then after every stride tokens. The token after a cut is still a target of the one
// before it, so a sequence boundary before the final end-of-text is no cut.
type textCuts struct{ tokens, first, stride int64 }

func (c textCuts) count() int64 { return max(c.tokens-2-c.first+c.stride, 0) / c.stride }

// cuts yields the plain-text documents with their cuts in the first epoch.
func (d *Dataset) cuts() iter.Seq2[int32, textCuts] {
	return func(yield func(int32, textCuts) bool) {
		length := int64(d.length)
		if _, streamed := d.packer.(streamPacker); streamed {
			var position int64
			for _, doc := range d.epoch(0).docs {
				n := d.file.Length(doc)
				if !yield(doc, textCuts{n, length - position%length, length}) {
					return
				}
				position += n
			}
			return
		}
		for doc := range d.Entries() {
			if d.file.isText(doc) && !d.file.isContinuation(doc) &&
				!yield(doc, textCuts{d.file.storedEntry(doc).Tokens, length - 1, length - 1}) {
				return
			}
		}
	}
}

// cutsOf returns the cuts of a plain-text document of d, or of its first copy.
func (d *Dataset) cutsOf(doc int32) textCuts {
	for other, c := range d.cuts() {
		if other == doc {
			return c
		}
	}
	panic("data: the document is no plain text of this split")
}

// cutCounts summarizes Dataset.cuts.
type cutCounts struct {
	short, shortCut int // documents that fit a sequence, and those of them that are cut
	long, longCuts  int // the other documents, and all their cuts
}

func (d *Dataset) countCuts() (n cutCounts) {
	for _, c := range d.cuts() {
		if c.tokens > int64(d.length) {
			n.long, n.longCuts = n.long+1, n.longCuts+int(c.count())
		} else {
			n.short, n.shortCut = n.short+1, n.shortCut+int(c.count())
		}
	}
	return n
}

// describeCuts returns lines for Inspect, each after a line break.
func (d *Dataset) describeCuts() (lines string) {
	n := d.countCuts()
	if n.shortCut > 0 {
		lines = fmt.Sprintf("\n  cut%s: %d of %s that would fit a sequence; data.whole_rows keeps them whole", d.whenCut(), n.shortCut, text.Count(n.short, "document"))
	}
	if n.longCuts > 0 {
		lines += fmt.Sprintf("\n  split%s: %s longer than a sequence, into %d pieces", d.whenCut(), text.Count(n.long, "document"), n.long+n.longCuts)
		if d.file.Examples {
			lines += ", which count as examples"
		}
	}
	return lines
}

// whenCut qualifies cuts that move from one epoch to the next.
func (d *Dataset) whenCut() string {
	if d.shuffle && !d.file.Examples {
		return " in the first epoch"
	}
	return ""
}

// describeCut returns the line of Inspect at a document's first cut.
func (d *Dataset) describeCut(c textCuts) string {
	line := fmt.Sprintf("cut here%s: the rest is in another sequence, and does not see the text above", d.whenCut())
	if more := int(c.count()) - 1; more > 0 {
		line += fmt.Sprintf(" (then %s, every %s)", text.Count(more, "more cut"), text.Count(int(c.stride), "token"))
	}
	return line
}

// A warning needs at least minCutRows cut rows, and one in cutRowsShare.
const minCutRows, cutRowsShare = 5, 20

// WarnOfCutRows warns if the documents, which are rows, mostly fit a sequence, and many of them are cut.
// Such rows are often formatted examples, whose answers are then trained without their questions.
func (d *Dataset) WarnOfCutRows(log func(string, ...any)) {
	if d.file.Examples {
		return
	}
	if n := d.countCuts(); n.short > n.long && n.shortCut >= max(minCutRows, (n.short+n.long)/cutRowsShare) {
		log("warning: %d of %d rows "+text.CutRows+"%s, so their ends do not see their starts; set data.whole_rows to true to keep them whole",
			n.shortCut, n.short+n.long, d.whenCut())
	}
}
