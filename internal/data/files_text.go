package data

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// pieceBytes is the amount of text that is read or tokenized at once.
const pieceBytes = 256 << 10

// readText emits a text file in pieces: as one document, or as two if its tail is held out.
func (p *pass) readText(f *file, in *rows.File) error {
	// The split hashes the file with its byte order mark, so that existing configs keep their split.
	contents, withBOM := sha256.New(), sha256.New()
	withBOM.Write([]byte(rows.BOM))
	name := f.path
	if f.parts.JoinsText() {
		name = "the sample of " + name
	}
	d, line := document{file: f, isTextFile: true}, 1
	f.textBytes, p.buf = 0, p.buf[:0]
	for end := false; !end; {
		if err := p.poll(); err != nil {
			return err
		}
		n, last, err := p.fillPiece(in)
		if err != nil {
			return fmt.Errorf("%s:%d: %w", name, line, err)
		}
		beforeTail := f.tailAt > 0 && !d.tail && f.tailAt < f.textBytes+int64(n)
		if beforeTail {
			n = tailStart(p.buf, int(f.tailAt-f.textBytes))
		}
		piece := p.buf[:n]
		end = last && !beforeTail
		d.more = !last && !beforeTail
		d.Text = string(piece)
		lineAt := func(at int) int { return line + strings.Count(d.Text[:at], "\n") }
		if at := rows.InvalidUTF8(piece); at >= 0 {
			return fmt.Errorf("%s is not UTF-8 at byte %d (0x%02x), line %d; convert it or leave it out", name, f.textBytes+int64(at), piece[at], lineAt(at))
		}
		if at := longWord(d.Text); at >= 0 {
			return fmt.Errorf("%s:%d: %w", name, lineAt(at), errLongWord)
		}
		contents.Write(piece)
		contents.Sum(d.hash[:0])
		d.splitKey = binary.LittleEndian.Uint64(d.hash[:])
		if in.HadBOM {
			withBOM.Write(piece)
			d.splitKey = binary.LittleEndian.Uint64(withBOM.Sum(nil))
		}
		if err := p.emit(&d); err != nil {
			return err
		}
		d.continued = d.more
		if beforeTail {
			d.tail = true
			f.counts.account.Read++ // the two parts are in different splits
			contents.Reset()
		}
		line = lineAt(n)
		f.textBytes = f.textBytes + int64(n)
		p.buf = p.buf[:copy(p.buf, p.buf[n:])]
	}
	return nil
}

// fillPiece reads until p.buf starts with a piece of n bytes that ends at a word
// boundary or, if last is set, at the end of the file.
func (p *pass) fillPiece(in io.Reader) (n int, last bool, err error) {
	for len(p.buf) < rows.MaxRowBytes {
		have := len(p.buf)
		want := max(pieceBytes, have)
		p.buf = slices.Grow(p.buf, want)
		n, err := io.ReadFull(in, p.buf[have:have+want])
		p.buf = p.buf[:have+n]
		if err == io.EOF || err == io.ErrUnexpectedEOF {
			return len(p.buf), true, nil
		} else if err != nil {
			return 0, false, err
		}
		if n := lastBoundary(p.buf); n > 0 {
			return n, false, nil
		}
	}
	return 0, false, fmt.Errorf("more than %d MiB without a space or line break; split the text", rows.MaxRowBytes>>20)
}

// lastBoundary returns the last offset, or 0, at which every supported
// pre-tokenizer starts a new word, so that cutting there changes no token.
func lastBoundary(b []byte) int {
	for i := len(b) - utf8.UTFMax; i > 0; i-- {
		if b[i] != ' ' && b[i] != '\n' && b[i] != '\r' && b[i] < 0xe0 {
			continue
		}
		before, _ := utf8.DecodeLastRune(b[:i])
		at, size := utf8.DecodeRune(b[i:])
		after, _ := utf8.DecodeRune(b[i+size:])
		switch {
		case unicode.IsSpace(before):
		case at == ' ', strings.ContainsRune("\r\n。，、", at) && tokenizer.IsLetterOrNumber(before):
			return i
		case at == '\n' && !unicode.IsSpace(after):
			return i + 1
		}
	}
	return 0
}

// tailStart moves at back to the start of a nearby line, word or character.
func tailStart(b []byte, at int) int {
	from := max(at/2, at-1024)
	for _, separator := range []byte("\n ") {
		if i := bytes.LastIndexByte(b[from:at], separator); i >= 0 {
			return from + i + 1
		}
	}
	for at > 0 && !utf8.RuneStart(b[at]) {
		at--
	}
	return at
}
