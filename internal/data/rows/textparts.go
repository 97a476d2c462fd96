package rows

import (
	"bufio"
	"cmp"
	"io"
	"os"
	"unicode/utf8"
)

// textBlockBytes is the size of the blocks that an Extract of plain text selects in place of rows.
const textBlockBytes = 2 << 10

// findText selects the windows of uncompressed UTF-8 text, without the partial characters at their ends.
func findText(r io.ReaderAt, windows []Span) (found FoundParts) {
	for _, w := range windows {
		text := make([]byte, w.Length+1)
		n, _ := r.ReadAt(text, w.Start) // one request fetches the window; FindParts reports its error
		start, end := 0, wholeCharacters(text[:n], int(w.Length))
		for start < min(end, utf8.UTFMax-1) && !utf8.RuneStart(text[start]) {
			start++
		}
		if start < end {
			found.Text = append(found.Text, Span{w.Start + int64(start), int64(end - start)})
			found.Covered += int64(end - start)
		}
	}
	return found
}

// wholeCharacters returns the length of the longest prefix within limit that splits no character.
func wholeCharacters(text []byte, limit int) int {
	if len(text) <= limit {
		return len(text)
	}
	end := limit
	for end > max(limit-utf8.UTFMax+1, 0) && !utf8.RuneStart(text[end]) {
		end--
	}
	return end
}

// JoinsText reports whether plain text is read from several places, so that its positions are not the file's.
func (p Parts) JoinsText() bool { return p.Text != nil || p.Extract.Stride > 0 }

// Read reads the file as plain text, or its selected parts without separators.
func (f *File) Read(p []byte) (_ int, err error) {
	if !f.source.Parts.JoinsText() {
		return f.text.Read(p)
	}
	if f.joinedText == nil {
		if f.joinedText, err = f.joinText(); err != nil {
			return 0, err
		}
	}
	return f.joinedText.Read(p)
}

func (f *File) joinText() (io.Reader, error) {
	if x := f.source.Parts.Extract; x.Stride > 0 {
		path, err := x.ensureCached(Text, f.writeTextExtract)
		if err != nil {
			return nil, err
		}
		if f.textExtract, err = os.Open(path); err != nil {
			return nil, err
		}
		return f.textExtract, nil
	}
	var parts []io.Reader
	for _, span := range f.source.Parts.Text {
		parts = append(parts, io.NewSectionReader(f.file, span.Start, span.Length))
	}
	return io.MultiReader(parts...), nil
}

// writeTextExtract streams the file, and writes the selected blocks of its decoded text.
func (f *File) writeTextExtract(w io.Writer) error {
	in, counter, err := f.openStream(nil)
	if err != nil {
		return err
	}
	defer in.Close()
	x := f.source.Parts.Extract
	text, out := bufio.NewReader(in), bufio.NewWriter(w)
	for selectsNext := x.selector(); ; {
		block, err := text.Peek(textBlockBytes + 1)
		if err != nil && err != io.EOF {
			return cmp.Or(counter.err, err)
		}
		block = block[:wholeCharacters(block, textBlockBytes)]
		isSelected := selectsNext()
		if isSelected {
			out.Write(block) // Flush reports an error
		}
		if len(block) == 0 || isSelected && x.MaxBytes > 0 && counter.n > x.MaxBytes {
			return cmp.Or(counter.err, out.Flush())
		}
		text.Discard(len(block))
	}
}
