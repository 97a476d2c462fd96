package pack

import (
	"bytes"
	"fmt"
	"math/bits"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Noun is the word for one of the documents.
func (d *Dataset) Noun() string {
	if d.file.Pairs {
		return "pair"
	}
	if d.file.Examples {
		return "example"
	}
	return "document"
}

// Describe gives the size of the dataset, and what packing does to it.
func (d *Dataset) Describe() string {
	if d.packs == 0 {
		return "none"
	}
	padding := max(0, 1-float64(d.tokens-d.saved)/float64(d.packs*d.length))
	line := fmt.Sprintf("%s, %d tokens in %s of %d, %.1f%% padding",
		text.Count(d.Documents(), d.Noun()), d.tokens, text.Count(d.packs, "sequence"), d.length, 100*padding)
	if p, ok := d.packer.(*treePacker); ok && p.grouped && (d.saved > 0 || !d.file.Pairs) {
		line += fmt.Sprintf("\n  shared prefixes save %.1f%%: %d tokens are computed, with %.1f examples per sequence",
			100*float64(d.saved)/float64(d.tokens), d.tokens-d.saved, float64(d.Documents())/float64(d.packs))
	}
	if d.laterPieces > 0 {
		line += fmt.Sprintf("\n  chats that exceed a sequence are split, and repeat their history %s; a longer data.sequence_length saves that", text.Count(d.laterPieces, "time"))
	}
	return line + d.describeCuts()
}

// WriteDocuments prints the first documents of each source with their loss masks and cuts, and edge tokens at each end of a long run.
func (d *Dataset) WriteDocuments(b *strings.Builder, documents int, edge int64) {
	m := d.file.mixture
	for i, rules := range m {
		docs, of := m.part(d.docs, i), ""
		if len(m) > 1 {
			of = fmt.Sprint(" of source ", i)
		}
		next, number := int32(0), 0
		if i > 0 {
			next = m[i-1].End
		}
		for k, left := 0, documents; k < len(docs) && left > 0; k += rules.Copies {
			doc := docs[k]
			if d.file.isContinuation(doc) {
				continue
			}
			for left--; next <= doc; next++ {
				if !d.file.isContinuation(next) {
					number++
				}
			}
			fmt.Fprintf(b, "\n%s %d%s, %s:\n", d.Noun(), number, of, text.Count(int(d.file.storedEntry(doc).Tokens), "token"))
			d.writeMask(b, doc, edge)
		}
	}
}

// writeMask prints a document as runs of tokens that are treated the same, and where its
// branches start or it is first cut.
func (d *Dataset) writeMask(b *strings.Builder, doc int32, edge int64) {
	length := d.file.Length(doc)
	first, end := d.window(doc)
	tree := d.file.branches(doc)
	piece := doc
	branch := int64(1)
	cut, cutLine := int64(-1), ""
	if d.file.isText(doc) {
		c := d.cutsOf(doc)
		length = c.tokens
		end = c.tokens
		tree.tokens = c.tokens
		if c.count() > 0 {
			cut, cutLine = c.first, d.describeCut(c)
		}
	}
	trained, width := "trained", 7
	var rejected leaf
	if d.file.Pairs {
		trained = "chosen"
		width = 8
		rejected = d.shapeOf(d.file.Entry(doc)).leaves[1]
	}
	label := func(i int64) string {
		switch {
		case d.file.Pairs && i == rejected.from:
			return "" // the prompt's last token again
		case i > rejected.from && i <= rejected.from+rejected.rows:
			return map[bool]string{true: "rejected", false: "masked"}[d.file.Token(doc, i)&NoLoss == 0]
		case i < first || i >= end:
			return "cut off"
		case i == first || d.file.Token(doc, i)&NoLoss != 0:
			return "masked"
		}
		return trained
	}
	decode := func(from, to int64) (decoded []byte) {
		for i := from; i < to; i++ {
			decoded = append(decoded, d.file.encoder.TokenBytes(d.file.Token(doc, i)&^NoLoss)...)
		}
		return decoded
	}
	for from, to := int64(0), int64(0); from < length; from = to {
		if f := tree.start(branch); f.At == from {
			where := ""
			if d.file.continues(piece) && int64(d.file.piece(piece+1).from) == from {
				piece, where = piece+1, ", which another sequence repeats"
				first, end = d.window(piece)
			}
			fmt.Fprintf(b, "  back to the first %s of the context%s\n", text.Count(int(f.Depth), "token"), where)
			branch++
		}
		if from == cut {
			fmt.Fprintf(b, "  %s\n", cutLine)
		}
		run := label(from)
		if image, ok := d.file.findImage(d.file.Token(doc, from) &^ NoLoss); ok {
			for to < length && d.file.Token(doc, to)&^NoLoss != image.LastID() { // a video may have timestamps in between
				to++
			}
			to++
			if run != "cut off" {
				run = image.Kind()
			}
			fmt.Fprintf(b, "  %-*s %5d  %s\n", width, run, to-from, image.Describe())
			continue
		}
		for to < tree.start(branch).At && label(to) == run && !d.file.isImage(doc, to) && (to == from || to != cut) {
			to++
		}
		if run == "" {
			continue
		}
		fmt.Fprintf(b, "  %-*s %5d  ", width, run, to-from)
		if to-from > 2*edge {
			fmt.Fprintf(b, "%q ... %q\n", bytes.ToValidUTF8(decode(from, from+edge), nil), bytes.ToValidUTF8(decode(to-edge, to), nil))
		} else {
			fmt.Fprintf(b, "%q\n", decode(from, to))
		}
	}
}

// WriteHistogram counts the documents by powers of two of their length.
func (t *File) WriteHistogram(b *strings.Builder) {
	const barWidth = 40
	bucket := func(length int64) int { return bits.Len64(uint64(length - 1)) }
	var counts [64]int
	shortest, longest := int64(t.tokens), int64(1)
	peak := 0
	tokens, documents := int64(t.tokens), t.Documents
	for doc := range int32(t.Documents) {
		if t.isContinuation(doc) {
			documents--
			continue
		}
		n := t.storedEntry(doc).Tokens
		if t.Examples && n == 1 { // the placeholder of a skipped row
			tokens, documents = tokens-1, documents-1
			continue
		}
		tokens -= 2 * t.branches(doc).forks
		counts[bucket(n)]++
		shortest = min(shortest, n)
		longest = max(longest, n)
		peak = max(peak, counts[bucket(n)])
	}
	fmt.Fprintf(b, "\nlength in tokens, before truncation (min %d, mean %.1f, max %d):\n", shortest, float64(tokens)/float64(documents), longest)
	for i := bucket(shortest); i <= bucket(longest); i++ {
		line := fmt.Sprintf("%15s %9d  %s", fmt.Sprint(1<<i/2+1, "-", 1<<i), counts[i], strings.Repeat("#", (counts[i]*barWidth+peak-1)/peak))
		fmt.Fprintln(b, strings.TrimRight(line, " "))
	}
}
