package data

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"math"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// The token file, all numbers little-endian:
//
//	header   128 bytes, see header.append
//	tokens   tokens × width bytes: the documents one after another, each its
//	         tokens and one end-of-text
//	padding  zeros to a multiple of 8
//	index    three uint64 per document, see entry
//
// Format 1 holds plain text. Format 2 holds examples: tokens are 4 bytes wide
// and carry the noLoss flag, and a chat ends as its template ends it. It may also hold
// plain text; see plainMark. Format 3 is format 2 for preference pairs; see pairs.go.
// In both, a chat may be a tree; see chat_forks.go. Ids above the header's maxID belong to images; see ImageTable.
// Earlier releases never compute the key of a file with trees or images.
//
// The file is named by its key and verified in full when it is opened.
const (
	tokenMagic    = "GOFSDPTK"
	textFormat    = 1
	exampleFormat = 2
	pairFormat    = 3
	headerSize    = 128
	indexEntry    = 24
)

// noLoss is the top bit of a token that is context only, never a target.
const noLoss int32 = math.MinInt32

// entry describes one document.
type entry struct {
	tokens int64 // including end-of-text
	bytes  int64 // decoded; for plain text without the final end-of-text
	first  int64 // plain text: bytes of the first token; example: position of the first target, 0 if none
	branch int64 // preference pair: where the chosen answer ends; stored in the high half of first
	forks  int64 // of a tree; stored above the sizeBits of bytes
}

const sizeBits = 40

// words is the document's size in the token section.
func (e entry) words() int64 { return e.tokens + 2*e.forks }

func (e entry) append(b []byte) []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(b, uint64(e.tokens)), uint64(e.bytes|e.forks<<sizeBits)), uint64(e.first|e.branch<<32))
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// header is the first part of a token file.
type header struct {
	examples  bool     // format 2 or 3
	pairs     bool     // format 3
	forked    bool     // a document is a tree
	width     uint32   // bytes of a token: 2 or 4
	documents uint64   // entries of the index
	tokens    uint64   // of all documents, end-of-texts included
	maxID     uint32   // greatest id of a text token
	endOfText uint32   // id after each document
	key       [32]byte // what the file was made from
	tokensSum uint32   // crc32c of the tokens and the padding
	indexSum  uint32   // crc32c of the index
}

// errDamaged marks a token file that does not hold what it should.
var errDamaged = errors.New("damaged token file")

// errNewer marks a token file of a later format.
var errNewer = errors.New("token file of a newer format")

// append adds the header's 128 bytes to b.
func (h header) append(b []byte) []byte {
	at := len(b)
	le := binary.LittleEndian
	b = append(b, tokenMagic...)
	format := uint32(textFormat)
	if h.pairs {
		format = pairFormat
	} else if h.examples {
		format = exampleFormat
	}
	b = le.AppendUint32(b, format)
	b = le.AppendUint32(b, h.width)
	b = le.AppendUint64(b, h.documents)
	b = le.AppendUint64(b, h.tokens)
	b = le.AppendUint32(b, h.maxID)
	b = le.AppendUint32(b, h.endOfText)
	b = append(b, h.key[:]...)
	b = le.AppendUint32(b, h.tokensSum)
	b = le.AppendUint32(b, h.indexSum)
	if h.forked {
		b = append(b, 1)
	}
	b = append(b, make([]byte, at+headerSize-4-len(b))...)
	return le.AppendUint32(b, crc32.Checksum(b[at:], castagnoli))
}

// readHeader reads the header of a file of size bytes and checks it against
// that size.
func readHeader(b []byte, size int64) (header, error) {
	le := binary.LittleEndian
	if len(b) < headerSize || string(b[:8]) != tokenMagic {
		return header{}, fmt.Errorf("%w: it does not begin with a header", errDamaged)
	}
	if format := le.Uint32(b[8:]); format > pairFormat {
		return header{}, fmt.Errorf("%w: format %d, this program reads up to format %d", errNewer, format, pairFormat)
	}
	if got, want := crc32.Checksum(b[:headerSize-4], castagnoli), le.Uint32(b[headerSize-4:]); got != want {
		return header{}, fmt.Errorf("%w: the header's checksum is %08x, expected %08x", errDamaged, got, want)
	}
	h := header{
		examples:  le.Uint32(b[8:]) >= exampleFormat,
		pairs:     le.Uint32(b[8:]) == pairFormat,
		width:     le.Uint32(b[12:]),
		documents: le.Uint64(b[16:]),
		tokens:    le.Uint64(b[24:]),
		maxID:     le.Uint32(b[32:]),
		endOfText: le.Uint32(b[36:]),
		key:       [32]byte(b[40:]),
		tokensSum: le.Uint32(b[72:]),
		indexSum:  le.Uint32(b[76:]),
		forked:    b[80] != 0,
	}
	switch {
	case h.width != 2 && h.width != 4:
		return header{}, fmt.Errorf("%w: tokens of %d bytes", errDamaged, h.width)
	case h.maxID > math.MaxInt32 || h.endOfText > h.maxID || h.width == 2 && h.maxID > math.MaxUint16:
		return header{}, fmt.Errorf("%w: token ids up to %d, end-of-text %d, in %d bytes", errDamaged, h.maxID, h.endOfText, h.width)
	case h.documents > uint64(size)/indexEntry || h.tokens > uint64(size)/uint64(h.width) || h.size() != size:
		return header{}, fmt.Errorf("%w: %d bytes, not what %d tokens of %d documents take", errDamaged, size, h.tokens, h.documents)
	case h.documents > math.MaxInt32:
		return header{}, fmt.Errorf("%w: %d documents", errDamaged, h.documents)
	}
	return h, nil
}

// indexAt is the offset of the index.
func (h header) indexAt() int64 {
	return (headerSize + int64(h.tokens)*int64(h.width) + 7) &^ 7
}

// size is the length of the whole file.
func (h header) size() int64 { return h.indexAt() + int64(h.documents)*indexEntry }

// tokenFile is an open token file. It is read-only and safe for concurrent use
// until it is closed.
type tokenFile struct {
	header
	mapped []byte  // nil unless it came from mmap
	ids    []byte  // the tokens within mapped
	starts []int64 // start of each document in tokens, and the end of the last
	index  []byte

	verified bool // see mapTokenFile

	origins []int32     // by document, the stored one that it is a piece of; nil unless cutLong cut any
	pieces  []treePiece // by document; nil unless it split a tree

	wholeText bool // see presentAsExamples
	replay    []replayDocument
}

// stored returns a document's number in the index.
func (t *tokenFile) stored(doc int32) int32 {
	if t.origins == nil {
		return doc
	}
	return t.origins[doc]
}

// continues reports whether the next document is a piece of the same text or tree.
func (t *tokenFile) continues(doc int32) bool {
	return int(doc)+1 < len(t.origins) && t.origins[doc+1] == t.origins[doc]
}

// openTokenFile maps the file at path and checks it whole: that its key is the
// wanted one, its sizes agree and its checksums are right. A missing file gives
// an error that is fs.ErrNotExist.
func openTokenFile(ctx context.Context, path string, key [32]byte) (*tokenFile, error) {
	stamp, err := stampOf(path)
	if err != nil {
		return nil, err
	}
	reliable := stamp.untilReliable() <= 0
	last, _ := verifiedFiles.Load(path)
	t, err := mapTokenFile(ctx, path, key, last == stamp)
	if err == nil && reliable {
		verifiedFiles.Store(path, stamp)
	}
	return t, err
}

// verifiedFiles maps the paths of the token files that this process has verified to their stamps.
// A run opens its data several times, and the tokens may exceed the page cache.
var verifiedFiles sync.Map

// mapTokenFile is openTokenFile, without the tokens' checksum if that was just verified on this machine.
func mapTokenFile(ctx context.Context, path string, key [32]byte, verified bool) (*tokenFile, error) {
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
		return nil, fmt.Errorf("%s: %w: %d bytes are less than a header", path, errDamaged, info.Size())
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("%s: cannot be mapped: %w", path, err)
	}
	t := &tokenFile{mapped: mapped, verified: verified}
	err = t.parse(ctx, mapped)
	if err == nil && t.key != key {
		err = fmt.Errorf("%w: its key is %x", errDamaged, t.key[:8])
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), unix.Munmap(mapped))
	}
	return t, nil
}

// parse verifies a whole token file and keeps b.
func (t *tokenFile) parse(ctx context.Context, b []byte) (err error) {
	if t.header, err = readHeader(b, int64(len(b))); err != nil {
		return err
	}
	t.ids, t.index = b[headerSize:headerSize+int64(t.tokens)*int64(t.width)], b[t.indexAt():]
	checksum := func(b []byte) (sum uint32) {
		for part := range slices.Chunk(b, residentBytes) {
			sum = crc32.Update(sum, castagnoli, part)
			t.release()
			progress.Tick(ctx)
		}
		return sum
	}
	if got := checksum(t.index); got != t.indexSum {
		return fmt.Errorf("%w: the index's checksum is %08x, expected %08x", errDamaged, got, t.indexSum)
	}
	if !t.verified {
		if got := checksum(b[headerSize:t.indexAt()]); got != t.tokensSum {
			return fmt.Errorf("%w: the tokens' checksum is %08x, expected %08x", errDamaged, got, t.tokensSum)
		}
	}
	t.starts = make([]int64, t.documents+1)
	for doc := range int32(t.documents) {
		count := t.entry(doc).words()
		if count <= 0 || count > int64(t.tokens)-t.starts[doc] {
			return fmt.Errorf("%w: document %d has %d tokens", errDamaged, doc, count)
		}
		t.starts[doc+1] = t.starts[doc] + count
		if doc%(residentBytes/indexEntry) == 0 {
			t.release()
		}
	}
	if sum := t.starts[t.documents]; sum != int64(t.tokens) {
		return fmt.Errorf("%w: the documents have %d tokens, the header says %d", errDamaged, sum, t.tokens)
	}
	return nil
}

// residentBytes is how much of the mapping a sequential pass reads before it releases it.
const residentBytes = 16 << 20

// release drops the mapped pages from the resident set. They stay in the page
// cache and remain readable.
func (t *tokenFile) release() {
	if len(t.mapped) > residentBytes {
		_ = unix.Madvise(t.mapped, unix.MADV_DONTNEED) // only advice
	}
}

func (t *tokenFile) storedEntry(doc int32) entry {
	if r := t.replayed(doc); r != nil {
		return r.entry()
	}
	le, b := binary.LittleEndian, t.index[int(t.stored(doc))*indexEntry:]
	size := le.Uint64(b[8:])
	e := entry{int64(le.Uint64(b)), int64(size & (1<<sizeBits - 1)), int64(le.Uint32(b[16:])), int64(le.Uint32(b[20:])), int64(size >> sizeBits)}
	if t.wholeText {
		e.first, e.branch = min(e.tokens-1, 1), plainMark
	}
	return e
}

func (t *tokenFile) entry(doc int32) entry {
	e := t.storedEntry(doc)
	if t.origins != nil {
		if e.tokens = t.length(doc); t.continues(doc) {
			e.bytes = 0 // the last piece has those of the whole text
		}
	}
	return e
}

// positions is what an example needs of a sequence. The last token of each answer of a
// preference pair is only a target, and a tree can be split.
func (t *tokenFile) positions(doc int32, e entry) int64 {
	if t.pairs {
		return e.tokens - 2
	} else if e.forks > 0 {
		return t.branches(doc).longestPath()
	}
	return e.tokens
}

// entries iterates over ascending docs, releasing the pages that it has passed.
func (t *tokenFile) entries(docs []int32) iter.Seq2[int32, entry] {
	return func(yield func(int32, entry) bool) {
		var released int64
		for _, doc := range docs {
			if passed := int64(doc)*indexEntry + t.offset(doc); passed-released > residentBytes {
				released = passed
				t.release()
			}
			if !yield(doc, t.entry(doc)) {
				return
			}
		}
	}
}

// offset returns the bytes of the token section before a document. For one of replay, those are all.
func (t *tokenFile) offset(doc int32) int64 {
	return t.starts[min(uint64(doc), t.documents)] * int64(t.width)
}

// tokensFrom returns the stored tokens from a document's first one on, and the bytes of each.
func (t *tokenFile) tokensFrom(doc int32) (ids []byte, width int64) {
	if r := t.replayed(doc); r != nil {
		return r.ids, replayWidth
	}
	return t.ids[t.starts[doc]*int64(t.width):], int64(t.width)
}

// token returns one token of a document, with its noLoss flag.
func (t *tokenFile) token(doc int32, at int64) int32 {
	ids, width := t.tokensFrom(doc)
	if width == 2 {
		return int32(binary.LittleEndian.Uint16(ids[2*at:]))
	}
	return int32(binary.LittleEndian.Uint32(ids[4*at:]))
}

// raw returns the stored bytes of the tokens [from, to) of a document.
func (t *tokenFile) raw(doc, from, to int32) []byte {
	ids, width := t.tokensFrom(doc)
	return ids[int64(from)*width : int64(to)*width]
}

// length is the number of tokens of document doc, end-of-text included. A piece of a tree
// has that of the tree.
func (t *tokenFile) length(doc int32) int64 {
	if r := t.replayed(doc); r != nil {
		return r.entry().tokens
	}
	if t.forked {
		if e := t.storedEntry(doc); e.forks > 0 {
			return e.tokens
		}
	}
	n := t.starts[doc+1] - t.starts[doc]
	if t.continues(doc) {
		n++
	}
	return n
}

// copy fills dst with the tokens of document doc from its token at.
func (t *tokenFile) copy(dst []int32, doc int32, at int64) {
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

// close unmaps the file. Nothing may read from it afterwards.
func (t *tokenFile) close() error {
	if t.mapped == nil {
		return nil
	}
	err := unix.Munmap(t.mapped)
	t.mapped, t.ids, t.index = nil, nil, nil
	return err
}
