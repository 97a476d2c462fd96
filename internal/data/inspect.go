package data

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"math/bits"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Inspect writes a report for people: the size of each split and source, the first few
// training documents of each source with their loss masks and cuts, and a histogram of lengths.
func (d *Data) Inspect(w io.Writer, documents int) error {
	const edge = 48
	return d.inspect(w, documents, edge)
}

// InspectFull is Inspect without shortening long runs of tokens.
func (d *Data) InspectFull(w io.Writer, documents int) error {
	return d.inspect(w, documents, math.MaxInt32)
}

// inspect shows edge tokens at each end of a long run.
func (d *Data) inspect(w io.Writer, documents int, edge int64) error {
	if d.Prompts != nil {
		return d.Prompts.inspect(w, documents, d.describeRows(), d.Images)
	}
	if d.file.documents == 0 {
		_, err := fmt.Fprintf(w, "random token ids from 0 to %d, %d sequences of %d per epoch\n", d.MaxID, d.Train.packs, d.Train.length)
		return err
	}
	var b strings.Builder
	b.WriteString(d.describeRows())
	shown := d.HeldOut
	if d.Train != nil {
		shown = d.Train
		fmt.Fprintf(&b, "training: %s\n", d.Train.describe())
	}
	fmt.Fprintf(&b, "held out: %s\n", d.HeldOut.describe())
	b.WriteString(d.Images.describe())
	m := d.mixture()
	if len(m) > 1 {
		d.writeSources(&b)
	}
	for i, rules := range m {
		docs, of := m.part(shown.docs, i), ""
		if len(m) > 1 {
			of = fmt.Sprint(" of source ", i)
		}
		next, number := int32(0), 0
		if i > 0 {
			next = m[i-1].end
		}
		for k, left := 0, documents; k < len(docs) && left > 0; k += rules.copies {
			doc := docs[k]
			if d.file.isContinuation(doc) {
				continue
			}
			for left--; next <= doc; next++ {
				if !d.file.isContinuation(next) {
					number++
				}
			}
			fmt.Fprintf(&b, "\n%s %d%s, %s:\n", shown.noun(), number, of, text.Count(int(d.file.storedEntry(doc).tokens), "token"))
			shown.writeMask(&b, doc, d.Images, edge)
		}
	}
	d.file.writeHistogram(&b)
	_, err := io.WriteString(w, text.Safef("%s", &b))
	return err
}

func (d *Dataset) noun() string {
	if d.file.pairs {
		return "pair"
	}
	if d.file.examples {
		return "example"
	}
	return "document"
}

func (d *Dataset) describe() string {
	if d.packs == 0 {
		return "none"
	}
	padding := max(0, 1-float64(d.tokens-d.saved)/float64(d.packs*d.length))
	line := fmt.Sprintf("%s, %d tokens in %s of %d, %.1f%% padding",
		text.Count(d.Documents(), d.noun()), d.tokens, text.Count(d.packs, "sequence"), d.length, 100*padding)
	if p, ok := d.packer.(*treePacker); ok && p.grouped && (d.saved > 0 || !d.file.pairs) {
		line += fmt.Sprintf("\n  shared prefixes save %.1f%%: %d tokens are computed, with %.1f examples per sequence",
			100*float64(d.saved)/float64(d.tokens), d.tokens-d.saved, float64(d.Documents())/float64(d.packs))
	}
	if d.laterPieces > 0 {
		line += fmt.Sprintf("\n  chats that exceed a sequence are split, and repeat their history %s; a longer data.sequence_length saves that", text.Count(d.laterPieces, "time"))
	}
	return line + d.describeCuts()
}

// writeMask prints a document as runs of tokens that are treated the same, and where its
// branches start or it is first cut.
func (d *Dataset) writeMask(b *strings.Builder, doc int32, images *ImageTable, edge int64) {
	length := d.file.length(doc)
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
	if d.file.pairs {
		trained = "chosen"
		width = 8
		rejected = d.shapeOf(d.file.entry(doc)).leaves[1]
	}
	label := func(i int64) string {
		switch {
		case d.file.pairs && i == rejected.from:
			return "" // the prompt's last token again
		case i > rejected.from && i <= rejected.from+rejected.rows:
			return map[bool]string{true: "rejected", false: "masked"}[d.file.token(doc, i)&noLoss == 0]
		case i < first || i >= end:
			return "cut off"
		case i == first || d.file.token(doc, i)&noLoss != 0:
			return "masked"
		}
		return trained
	}
	decode := func(from, to int64) (decoded []byte) {
		for i := from; i < to; i++ {
			decoded = append(decoded, d.encoder.TokenBytes(d.file.token(doc, i)&^noLoss)...)
		}
		return decoded
	}
	for from, to := int64(0), int64(0); from < length; from = to {
		if f := tree.start(branch); f.at == from {
			where := ""
			if d.file.continues(piece) && int64(d.file.piece(piece+1).from) == from {
				piece, where = piece+1, ", which another sequence repeats"
				first, end = d.window(piece)
			}
			fmt.Fprintf(b, "  back to the first %s of the context%s\n", text.Count(int(f.depth), "token"), where)
			branch++
		}
		if from == cut {
			fmt.Fprintf(b, "  %s\n", cutLine)
		}
		run := label(from)
		if image, ok := images.Find(d.file.token(doc, from) &^ noLoss); ok {
			for to < length && d.file.token(doc, to)&^noLoss != image.lastID() { // a video may have timestamps in between
				to++
			}
			to++
			if run != "cut off" {
				run = image.kind()
			}
			fmt.Fprintf(b, "  %-*s %5d  %s\n", width, run, to-from, image.describe())
			continue
		}
		for to < tree.start(branch).at && label(to) == run && !d.file.isImage(doc, to) && (to == from || to != cut) {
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

func (m Image) kind() string {
	if m.Video != nil {
		return "video"
	}
	return "image"
}

func (m Image) describe() string {
	if m.Video != nil {
		return m.describeVideo()
	}
	return fmt.Sprintf("%dx%d pixels as %dx%d tokens, %s", m.Width, m.Height, m.Columns, m.Rows, m.Path)
}

// describe returns a line about all images and one about all videos, or "" if there are none.
func (t *ImageTable) describe() string {
	images := slices.DeleteFunc(slices.Clone(t.all()), func(f *imageFile) bool { return f.Video != nil })
	if len(images) == 0 {
		return t.describeVideos()
	}
	p, _ := t.processor() // it has sized the images
	smallest, largest, sum, shrunk := t.MaxTokens(), 0, 0, 0
	if t.settings.Observed {
		largest = t.MaxTokens()
	}
	for _, f := range images {
		smallest, largest, sum = min(smallest, f.Tokens()), max(largest, f.Tokens()), sum+f.Tokens()
		if f.Width*f.Height > p.MaxPixels {
			shrunk++
		}
	}
	return fmt.Sprintf("images: %d distinct, of %d to %d tokens (mean %.1f); %d scaled down to the limit of %d pixels\n",
		len(images), smallest, largest, float64(sum)/float64(len(images)), shrunk, p.MaxPixels) + t.describeVideos()
}

// writeHistogram counts the documents by powers of two of their length.
func (t *tokenFile) writeHistogram(b *strings.Builder) {
	const barWidth = 40
	bucket := func(length int64) int { return bits.Len64(uint64(length - 1)) }
	var counts [64]int
	shortest, longest := int64(t.tokens), int64(1)
	peak := 0
	tokens, documents := int64(t.tokens), t.documents
	for doc := range int32(t.documents) {
		if t.isContinuation(doc) {
			documents--
			continue
		}
		n := t.storedEntry(doc).tokens
		if t.examples && n == 1 { // the placeholder of a skipped row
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
