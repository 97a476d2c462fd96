package pack

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// The token file, all numbers little-endian:
//
//	header   128 bytes, see Header.append
//	tokens   tokens × width bytes: the documents one after another, each its
//	         tokens and one end-of-text
//	padding  zeros to a multiple of 8
//	index    three uint64 per document, see Entry
//
// Format 1 holds plain text. Format 2 holds examples: tokens are 4 bytes wide
// and carry the NoLoss flag, and a chat ends as its template ends it. It may also hold
// plain text; see PlainMark. Format 3 is format 2 for preference pairs; see pairs.go.
// In both, a chat may be a tree; see forks.go. Ids above the header's maxID belong to images; see Image.
// Earlier releases never compute the key of a file with trees or images.
//
// The file is named by its key and verified in full when it is opened.
const (
	tokenMagic    = "GOFSDPTK"
	TextFormat    = 1
	ExampleFormat = 2
	pairFormat    = 3
	headerSize    = 128
	indexEntry    = 24
)

// NoLoss is the top bit of a token that is context only, never a target.
const NoLoss int32 = math.MinInt32

// Entry describes one document.
type Entry struct {
	Tokens int64 // including end-of-text
	Bytes  int64 // decoded; for plain text without the final end-of-text
	First  int64 // plain text: bytes of the first token; example: position of the first target, 0 if none
	Branch int64 // preference pair: where the chosen answer ends; stored in the high half of first
	Forks  int64 // of a tree; stored above the sizeBits of bytes
}

const sizeBits = 40

// words is the document's size in the token section.
func (e Entry) words() int64 { return e.Tokens + 2*e.Forks }

func (e Entry) append(b []byte) []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, uint64(e.Tokens)), uint64(e.Bytes|e.Forks<<sizeBits)), uint64(e.First|e.Branch<<32))
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Header is the first part of a token file.
type Header struct {
	Examples  bool     // format 2 or 3
	Pairs     bool     // format 3
	forked    bool     // a document is a tree
	Width     uint32   // bytes of a token: 2 or 4
	Documents uint64   // entries of the index
	tokens    uint64   // of all documents, end-of-texts included
	MaxID     uint32   // greatest id of a text token
	EndOfText uint32   // id after each document
	Key       [32]byte // what the file was made from
	TokensSum uint32   // crc32c of the tokens and the padding
	indexSum  uint32   // crc32c of the index
}

// ErrDamaged marks a token file that does not hold what it should.
var ErrDamaged = errors.New("damaged token file")

// errNewer marks a token file of a later format.
var errNewer = errors.New("token file of a newer format")

// append adds the header's 128 bytes to b.
func (h Header) append(b []byte) []byte {
	at := len(b)
	le := binary.LittleEndian
	b = append(b, tokenMagic...)
	format := uint32(TextFormat)
	if h.Pairs {
		format = pairFormat
	} else if h.Examples {
		format = ExampleFormat
	}
	b = le.AppendUint32(b, format)
	b = le.AppendUint32(b, h.Width)
	b = le.AppendUint64(b, h.Documents)
	b = le.AppendUint64(b, h.tokens)
	b = le.AppendUint32(b, h.MaxID)
	b = le.AppendUint32(b, h.EndOfText)
	b = append(b, h.Key[:]...)
	b = le.AppendUint32(b, h.TokensSum)
	b = le.AppendUint32(b, h.indexSum)
	if h.forked {
		b = append(b, 1)
	}
	b = append(b, make([]byte, at+headerSize-4-len(b))...)
	return le.AppendUint32(b, crc32.Checksum(b[at:], castagnoli))
}

// readHeader reads the header of a file of size bytes and checks it against
// that size.
func readHeader(b []byte, size int64) (Header, error) {
	le := binary.LittleEndian
	if len(b) < headerSize || string(b[:8]) != tokenMagic {
		return Header{}, fmt.Errorf("%w: it does not begin with a header", ErrDamaged)
	}
	if format := le.Uint32(b[8:]); format > pairFormat {
		return Header{}, fmt.Errorf("%w: format %d, this program reads up to format %d", errNewer, format, pairFormat)
	}
	if got, want := crc32.Checksum(b[:headerSize-4], castagnoli), le.Uint32(b[headerSize-4:]); got != want {
		return Header{}, fmt.Errorf("%w: the header's checksum is %08x, expected %08x", ErrDamaged, got, want)
	}
	h := Header{
		Examples:  le.Uint32(b[8:]) >= ExampleFormat,
		Pairs:     le.Uint32(b[8:]) == pairFormat,
		Width:     le.Uint32(b[12:]),
		Documents: le.Uint64(b[16:]),
		tokens:    le.Uint64(b[24:]),
		MaxID:     le.Uint32(b[32:]),
		EndOfText: le.Uint32(b[36:]),
		Key:       [32]byte(b[40:]),
		TokensSum: le.Uint32(b[72:]),
		indexSum:  le.Uint32(b[76:]),
		forked:    b[80] != 0,
	}
	switch {
	case h.Width != 2 && h.Width != 4:
		return Header{}, fmt.Errorf("%w: tokens of %d bytes", ErrDamaged, h.Width)
	case h.MaxID > math.MaxInt32 || h.EndOfText > h.MaxID || h.Width == 2 && h.MaxID > math.MaxUint16:
		return Header{}, fmt.Errorf("%w: token ids up to %d, end-of-text %d, in %d bytes", ErrDamaged, h.MaxID, h.EndOfText, h.Width)
	case h.Documents > uint64(size)/indexEntry || h.tokens > uint64(size)/uint64(h.Width) || h.size() != size:
		return Header{}, fmt.Errorf("%w: %d bytes, not what %d tokens of %d documents take", ErrDamaged, size, h.tokens, h.Documents)
	case h.Documents > math.MaxInt32:
		return Header{}, fmt.Errorf("%w: %d documents", ErrDamaged, h.Documents)
	}
	return h, nil
}

// indexAt is the offset of the index.
func (h Header) indexAt() int64 {
	return (headerSize + int64(h.tokens)*int64(h.Width) + 7) &^ 7
}

// size is the length of the whole file.
func (h Header) size() int64 { return h.indexAt() + int64(h.Documents)*indexEntry }

// AppendID appends a token in the form of a file of that width.
func AppendID(b []byte, id int32, width int) []byte {
	if width == 2 {
		return binary.LittleEndian.AppendUint16(b, uint16(id))
	}
	return binary.LittleEndian.AppendUint32(b, uint32(id))
}

// Batch is some documents, or pieces of them, in the form of a token file.
type Batch struct {
	IDs     []byte // see AppendID
	Entries []Entry
	More    []bool // by entry: the next one continues its document
	MaxID   int32
}

// Write streams the batches that produce adds to f, which it neither syncs nor closes. It completes h with their sizes and checksums.
func Write(f *os.File, h *Header, produce func(add func(*Batch) error) error) error {
	// The index follows the tokens, so it waits in an unlinked file.
	spill, err := os.CreateTemp(filepath.Dir(f.Name()), ".index-*")
	if err != nil {
		return err
	}
	defer spill.Close()
	if err := os.Remove(spill.Name()); err != nil {
		return err
	}
	if _, err := f.Seek(headerSize, io.SeekStart); err != nil {
		return err
	}
	tokensSum, indexSum := crc32.New(castagnoli), crc32.New(castagnoli)
	tokens, index := io.MultiWriter(f, tokensSum), bufio.NewWriterSize(io.MultiWriter(spill, indexSum), 64<<10)
	var doc Entry // sum of the current document's pieces
	err = produce(func(x *Batch) error {
		for i, e := range x.Entries {
			if doc = (Entry{doc.Tokens + e.Tokens, doc.Bytes + e.Bytes, cmp.Or(doc.First, e.First), e.Branch, e.Forks}); x.More[i] {
				continue
			}
			if _, err := index.Write(doc.append(index.AvailableBuffer())); err != nil {
				return err
			}
			h.forked = h.forked || doc.Forks > 0
			h.Documents, h.tokens, doc = h.Documents+1, h.tokens+uint64(doc.words()), Entry{}
		}
		h.MaxID = max(h.MaxID, uint32(x.MaxID))
		_, err := tokens.Write(x.IDs)
		return err
	})
	if err != nil {
		return err
	}
	_, err = tokens.Write(make([]byte, h.indexAt()-headerSize-int64(h.tokens)*int64(h.Width)))
	if err := cmp.Or(err, index.Flush()); err != nil {
		return err
	}
	if _, err := io.Copy(f, io.NewSectionReader(spill, 0, int64(h.Documents)*indexEntry)); err != nil {
		return err
	}
	h.TokensSum, h.indexSum = tokensSum.Sum32(), indexSum.Sum32()
	_, err = f.WriteAt(h.append(nil), 0)
	return err
}

// File is an open token file. It is read-only and safe for concurrent use
// until it is closed.
type File struct {
	Header
	mapped []byte  // nil unless it came from mmap
	ids    []byte  // the tokens within mapped
	starts []int64 // start of each document in tokens, and the end of the last
	index  []byte

	verified bool // see Open

	origins []int32     // by document, the stored one that it is a piece of; nil unless cutLong cut any
	pieces  []treePiece // by document; nil unless it split a tree

	// Sets.Divide sets these.
	wholeText bool // each plain text is an example that is trained on in full
	encoder   Encoder
	findImage func(id int32) (Image, bool)
	mixture   mixture
	replay    []replayDocument
}

// stored returns a document's number in the index.
func (t *File) stored(doc int32) int32 {
	if t.origins == nil {
		return doc
	}
	return t.origins[doc]
}

// continues reports whether the next document is a piece of the same text or tree.
func (t *File) continues(doc int32) bool {
	return int(doc)+1 < len(t.origins) && t.origins[doc+1] == t.origins[doc]
}

// Open maps the file at path and checks its key, sizes and checksums, except that of the tokens if it was
// just verified on this machine. A missing file gives an error that is fs.ErrNotExist.
func Open(ctx context.Context, path string, key [32]byte, verified bool) (*File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() < headerSize {
		return nil, fmt.Errorf("%s: %w: %d bytes are less than a header", path, ErrDamaged, info.Size())
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("%s: cannot be mapped: %w", path, err)
	}
	t := &File{mapped: mapped, verified: verified}
	err = t.parse(ctx, mapped)
	if err == nil && t.Key != key {
		err = fmt.Errorf("%w: its key is %x", ErrDamaged, t.Key[:8])
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), unix.Munmap(mapped))
	}
	return t, nil
}

// parse verifies a whole token file and keeps b.
func (t *File) parse(ctx context.Context, b []byte) (err error) {
	if t.Header, err = readHeader(b, int64(len(b))); err != nil {
		return err
	}
	t.ids, t.index = b[headerSize:headerSize+int64(t.tokens)*int64(t.Width)], b[t.indexAt():]
	checksum := func(b []byte) (sum uint32) {
		for part := range slices.Chunk(b, residentBytes) {
			sum = crc32.Update(sum, castagnoli, part)
			t.Release()
			progress.Tick(ctx)
		}
		return sum
	}
	if got := checksum(t.index); got != t.indexSum {
		return fmt.Errorf("%w: the index's checksum is %08x, expected %08x", ErrDamaged, got, t.indexSum)
	}
	if !t.verified {
		if got := checksum(b[headerSize:t.indexAt()]); got != t.TokensSum {
			return fmt.Errorf("%w: the tokens' checksum is %08x, expected %08x", ErrDamaged, got, t.TokensSum)
		}
	}
	t.starts = make([]int64, t.Documents+1)
	for doc := range int32(t.Documents) {
		count := t.Entry(doc).words()
		if count <= 0 || count > int64(t.tokens)-t.starts[doc] {
			return fmt.Errorf("%w: document %d has %d tokens", ErrDamaged, doc, count)
		}
		t.starts[doc+1] = t.starts[doc] + count
		if doc%(residentBytes/indexEntry) == 0 {
			t.Release()
		}
	}
	if sum := t.starts[t.Documents]; sum != int64(t.tokens) {
		return fmt.Errorf("%w: the documents have %d tokens, the header says %d", ErrDamaged, sum, t.tokens)
	}
	return nil
}

// residentBytes is how much of the mapping a sequential pass reads before it releases it.
const residentBytes = 16 << 20

// Release drops the mapped pages from the resident set. They stay in the page
// cache and remain readable.
func (t *File) Release() {
	if len(t.mapped) > residentBytes {
		_ = unix.Madvise(t.mapped, unix.MADV_DONTNEED) // only advice
	}
}

func (t *File) storedEntry(doc int32) Entry {
	if r := t.replayed(doc); r != nil {
		return r.entry()
	}
	le, b := binary.LittleEndian, t.index[int(t.stored(doc))*indexEntry:]
	size := le.Uint64(b[8:])
	e := Entry{int64(le.Uint64(b)), int64(size & (1<<sizeBits - 1)), int64(le.Uint32(b[16:])), int64(le.Uint32(b[20:])), int64(size >> sizeBits)}
	if t.wholeText {
		e.First, e.Branch = min(e.Tokens-1, 1), PlainMark
	}
	return e
}

// Entry describes a document, or a piece of one.
func (t *File) Entry(doc int32) Entry {
	e := t.storedEntry(doc)
	if t.origins != nil {
		if e.Tokens = t.Length(doc); t.continues(doc) {
			e.Bytes = 0 // the last piece has those of the whole text
		}
	}
	return e
}

// positions is what an example needs of a sequence. The last token of each answer of a
// preference pair is only a target, and a tree can be split.
func (t *File) positions(doc int32, e Entry) int64 {
	if t.Pairs {
		return e.Tokens - 2
	} else if e.Forks > 0 {
		return t.branches(doc).longestPath()
	}
	return e.Tokens
}

// entries iterates over ascending docs, releasing the pages that it has passed.
func (t *File) entries(docs []int32) iter.Seq2[int32, Entry] {
	return func(yield func(int32, Entry) bool) {
		var released int64
		for _, doc := range docs {
			if passed := int64(doc)*indexEntry + t.offset(doc); passed-released > residentBytes {
				released = passed
				t.Release()
			}
			if !yield(doc, t.Entry(doc)) {
				return
			}
		}
	}
}

// offset returns the bytes of the token section before a document. For one of replay, those are all.
func (t *File) offset(doc int32) int64 {
	return t.starts[min(uint64(doc), t.Documents)] * int64(t.Width)
}

// tokensFrom returns the stored tokens from a document's first one on, and the bytes of each.
func (t *File) tokensFrom(doc int32) (ids []byte, width int64) {
	if r := t.replayed(doc); r != nil {
		return r.ids, replayWidth
	}
	return t.ids[t.starts[doc]*int64(t.Width):], int64(t.Width)
}

// Token returns one token of a document, with its NoLoss flag.
func (t *File) Token(doc int32, at int64) int32 {
	ids, width := t.tokensFrom(doc)
	if width == 2 {
		return int32(binary.LittleEndian.Uint16(ids[2*at:]))
	}
	return int32(binary.LittleEndian.Uint32(ids[4*at:]))
}

// raw returns the stored bytes of the tokens [from, to) of a document.
func (t *File) raw(doc, from, to int32) []byte {
	ids, width := t.tokensFrom(doc)
	return ids[int64(from)*width : int64(to)*width]
}

// Length is the number of tokens of document doc, end-of-text included. A piece of a tree
// has that of the tree.
func (t *File) Length(doc int32) int64 {
	if r := t.replayed(doc); r != nil {
		return r.entry().Tokens
	}
	if t.forked {
		if e := t.storedEntry(doc); e.Forks > 0 {
			return e.Tokens
		}
	}
	n := t.starts[doc+1] - t.starts[doc]
	if t.continues(doc) {
		n++
	}
	return n
}

// Copy fills dst with the tokens of document doc from its token at.
func (t *File) Copy(dst []int32, doc int32, at int64) {
	ids, width := t.tokensFrom(doc)
	if width == 2 {
		src := ids[2*at : 2*(at+int64(len(dst)))]
		for i := range dst {
			dst[i] = int32(binary.LittleEndian.Uint16(src[2*i:]))
		}
		return
	}
	src := ids[4*at : 4*(at+int64(len(dst)))]
	for i := range dst {
		dst[i] = int32(binary.LittleEndian.Uint32(src[4*i:]))
	}
}

// Close unmaps the file. Nothing may read from it afterwards.
func (t *File) Close() error {
	if t.mapped == nil {
		return nil
	}
	err := unix.Munmap(t.mapped)
	t.mapped, t.ids, t.index = nil, nil, nil
	return err
}
