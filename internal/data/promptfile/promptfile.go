// Package promptfile stores rendered prompts with their rows in a file that processes map and share.
//
// All numbers are little-endian:
//
//	header   "GOFSDPPR", the format as a uint32, and the key of 32 bytes
//	records  one per row, each a multiple of 4 bytes; see Row.Append
//	notes    the writer's description of all rows
//	trailer  the size of the notes as a uint64, and the CRC-32C of all that precedes the checksum
package promptfile

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

const (
	magic       = "GOFSDPPR"
	format      = 1
	trailerSize = 12
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrDamaged marks a file that is not what a Writer wrote for its key.
var ErrDamaged = errors.New("damaged prompt file")

func header(key [32]byte) []byte {
	return append(binary.LittleEndian.AppendUint32([]byte(magic), format), key[:]...)
}

// Writer streams a file. After an error it writes nothing more, and Finish returns that error too.
type Writer struct {
	out *bufio.Writer
	sum hash.Hash32
}

// NewWriter starts a file. key identifies all that the rows depend on.
func NewWriter(w io.Writer, key [32]byte) *Writer {
	x := &Writer{out: bufio.NewWriterSize(w, 1<<20), sum: crc32.New(castagnoli)}
	_ = x.Write(header(key)) // it fits the buffer
	return x
}

// Write adds the result of Row.Append.
func (w *Writer) Write(record []byte) error {
	w.sum.Write(record)
	_, err := w.out.Write(record)
	return err
}

// Finish ends the file with its notes.
func (w *Writer) Finish(notes []byte) error {
	_ = w.Write(binary.LittleEndian.AppendUint64(slices.Clip(notes), uint64(len(notes)))) // Flush returns the error
	_ = w.Write(binary.LittleEndian.AppendUint32(nil, w.sum.Sum32()))
	return w.out.Flush()
}

// File is a verified file.
type File struct {
	Notes   []byte
	records []byte
}

// Parse verifies the content of a file. The result and its rows point into content, which must
// be aligned to 4 bytes and must never change.
func Parse(ctx context.Context, content []byte, key [32]byte) (*File, error) {
	start := header(key)
	if len(content) < len(start)+trailerSize || !slices.Equal(content[:len(start)], start) {
		return nil, fmt.Errorf("%w: it lacks the expected header", ErrDamaged)
	}
	var sum uint32
	for part := range slices.Chunk(content[:len(content)-4], residentBytes) {
		sum = crc32.Update(sum, castagnoli, part)
		release()
		progress.Tick(ctx)
	}
	body, trailer := content[len(start):len(content)-trailerSize], content[len(content)-trailerSize:]
	if stored := binary.LittleEndian.Uint32(trailer[8:]); sum != stored {
		return nil, fmt.Errorf("%w: its checksum is %08x, expected %08x", ErrDamaged, sum, stored)
	}
	notesSize := binary.LittleEndian.Uint64(trailer)
	if notesSize > uint64(len(body)) {
		return nil, fmt.Errorf("%w: its notes exceed the file", ErrDamaged)
	}
	notesAt := len(body) - int(notesSize)
	return &File{Notes: body[notesAt:], records: body[:notesAt]}, nil
}

// Each calls visit for each row in order, until that returns an error.
func (f *File) Each(visit func(Row) error) error {
	defer release()
	released := 0
	for at := 0; at < len(f.records); {
		row, size, ok := parseRow(f.records[at:])
		if !ok {
			return fmt.Errorf("%w: the record at offset %d is malformed", ErrDamaged, at)
		}
		if err := visit(row); err != nil {
			return err
		}
		at += size
		if at-released > residentBytes {
			release()
			released = at
		}
	}
	return nil
}
