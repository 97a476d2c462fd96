package inference

import (
	"bufio"
	"compress/flate"
	"encoding/gob"
	"io"
	"os"
)

// spool is a queue that overflows to a compressed file, so that its memory does not grow with its length.
// It is filled completely, and then emptied in the same order. T must survive encoding/gob.
// If no file can be created, as in a read-only container, all values stay in memory.
type spool[T any] struct {
	InMemory int    // the number of values that need no file
	Dir      string // of the file; empty means the system's temporary directory

	head       []T
	file       *os.File // unlinked, so that a killed process leaves nothing
	inFile     int      // values that Pop has not read
	buffer     *bufio.Writer
	compressor *flate.Writer
	encoder    *gob.Encoder
	decoder    *gob.Decoder
}

const spoolBufferSize = 256 << 10

// Len returns the number of values that are left.
func (q *spool[T]) Len() int { return len(q.head) + q.inFile }

// Push appends a value. It must not follow a Pop.
func (q *spool[T]) Push(value T) error {
	if q.file == nil && len(q.head) == q.InMemory {
		q.createFile()
	}
	if q.file == nil {
		q.head = append(q.head, value)
		return nil
	}
	q.inFile++
	return q.encoder.Encode(&value)
}

// createFile leaves q.file nil if the directory is not writable.
func (q *spool[T]) createFile() {
	if q.Dir != "" && os.MkdirAll(q.Dir, 0o755) != nil {
		return
	}
	file, err := os.CreateTemp(q.Dir, "gofsdp-spool-")
	if err != nil {
		return
	}
	_ = os.Remove(file.Name()) // a leftover only wastes space
	q.file = file
	q.buffer = bufio.NewWriterSize(q.file, spoolBufferSize)
	q.compressor, _ = flate.NewWriter(q.buffer, flate.BestSpeed) // the level is valid
	q.encoder = gob.NewEncoder(q.compressor)
}

// Seal must be called between the last Push and the first Pop.
func (q *spool[T]) Seal() error {
	if q.file == nil {
		return nil
	}
	if err := q.compressor.Close(); err != nil {
		return err
	}
	if err := q.buffer.Flush(); err != nil {
		return err
	}
	q.decoder = gob.NewDecoder(flate.NewReader(bufio.NewReaderSize(q.file, spoolBufferSize)))
	_, err := q.file.Seek(0, io.SeekStart)
	return err
}

// Pop removes the oldest value. The queue must not be empty.
func (q *spool[T]) Pop() (value T, err error) {
	if len(q.head) > 0 {
		value = q.head[0]
		clear(q.head[:1])
		q.head = q.head[1:]
		return value, nil
	}
	q.inFile--
	err = q.decoder.Decode(&value)
	return value, err
}

// Close frees the disk space.
func (q *spool[T]) Close() {
	if q.file != nil {
		_ = q.file.Close() // its content is no longer needed
	}
}
