package data

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"hash"
	"hash/crc32"
	"io"
	"os"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// A scan file has two gob streams and a trailer. Only the build that wrote it computes its name.
//
//	rows     a heldOutRow for each held-out example
//	result   a scanResult
//	trailer  the offset of the result (8 bytes), and the crc32c of both streams (4), little-endian
const scanTrailerSize = 12

// checkedBytes is the part of a scan file that is checked between two reports of progress.
const checkedBytes = 16 << 20

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errDamagedScan = errors.New("damaged scan file")

// heldOutRow is the part of a document from which QuestionReader makes its questions.
type heldOutRow struct {
	Position                         rows.Position
	Kind                             rowdecode.Kind
	Prompt, Text, Chat, Observation  string
	Implicit, GeneratedChat, Episode bool
	Tokens                           *rowdecode.Tokens
	Images                           [][sha256.Size]byte
}

// scanWriter is the audit that writes a scan file. Only writeResult reports an error, because a scan does not need the file.
type scanWriter struct {
	file *os.File
	sum  hash.Hash32
	out  *bufio.Writer
	rows *gob.Encoder
	err  error
}

// reset precedes each scan.
func (w *scanWriter) reset() {
	_, err := w.file.Seek(0, io.SeekStart)
	w.err = cmp.Or(err, w.file.Truncate(0))
	w.sum = crc32.New(castagnoli)
	w.out = bufio.NewWriterSize(io.MultiWriter(w.file, w.sum), 64<<10)
	w.rows = gob.NewEncoder(w.out)
}

func (w *scanWriter) add(d placed) {
	if !d.held || w.err != nil || d.Kind == rowdecode.PlainText {
		return
	}
	row := heldOutRow{
		Position: d.Row.Position(), Kind: d.Kind, Prompt: d.Prompt, Text: d.Text, Chat: d.Chat.Encode(), Observation: d.Observation,
		Implicit: d.Implicit, GeneratedChat: d.GeneratedChat, Episode: d.Episode, Tokens: d.Tokens,
	}
	for _, image := range d.images {
		row.Images = append(row.Images, image.Hash)
	}
	w.err = w.rows.Encode(row)
}

func (w *scanWriter) finish(*scanResult) { w.err = cmp.Or(w.err, w.out.Flush()) }

// writeResult follows the last scan.
func (w *scanWriter) writeResult(r scanResult) error {
	offset, err := w.file.Seek(0, io.SeekCurrent)
	if err := cmp.Or(w.err, err, gob.NewEncoder(w.out).Encode(r), w.out.Flush()); err != nil {
		return err
	}
	le := binary.LittleEndian
	_, err = w.file.Write(le.AppendUint32(le.AppendUint64(nil, uint64(offset)), w.sum.Sum32()))
	return err
}

// scanReader is an open scan file whose checksum is right.
type scanReader struct {
	*os.File
	rows, result io.Reader
}

func openScanFile(ctx context.Context, path string) (_ *scanReader, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			f.Close()
		}
	}()
	end, err := f.Seek(-scanTrailerSize, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	var trailer [scanTrailerSize]byte
	if _, err := io.ReadFull(f, trailer[:]); err != nil {
		return nil, err
	}
	sum := crc32.New(castagnoli)
	for at := int64(0); at < end; at += checkedBytes {
		progress.Tick(ctx)
		if _, err := io.Copy(sum, io.NewSectionReader(f, at, min(checkedBytes, end-at))); err != nil {
			return nil, err
		}
	}
	offset := int64(binary.LittleEndian.Uint64(trailer[:]))
	if offset < 0 || offset > end || sum.Sum32() != binary.LittleEndian.Uint32(trailer[8:]) {
		return nil, errDamagedScan
	}
	return &scanReader{f, io.NewSectionReader(f, 0, offset), io.NewSectionReader(f, offset, end-offset)}, nil
}

func readScanResult(ctx context.Context, path string) (r scanResult, _ error) {
	f, err := openScanFile(ctx, path)
	if err != nil {
		return r, err
	}
	defer f.Close()
	err = gob.NewDecoder(f.result).Decode(&r)
	return r, err
}

// eachRow visits the held-out examples, except those with an image that the table lacks because their row was skipped.
func (f *scanReader) eachRow(ctx context.Context, images *ImageTable, visit func(*document) error) error {
	in := gob.NewDecoder(f.rows)
	for ctx.Err() == nil {
		progress.Tick(ctx)
		var row heldOutRow
		err := in.Decode(&row)
		if err == nil {
			if d := row.document(images); d != nil {
				err = visit(d)
			}
		}
		if err == io.EOF || err == errStop {
			return nil
		} else if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

func (r *heldOutRow) document(images *ImageTable) *document {
	d := &document{
		Row: r.Position.EmptyRow(), Kind: r.Kind, Prompt: r.Prompt, Text: r.Text, Chat: chat.DecodeConversation(r.Chat),
		Observation: r.Observation, Implicit: r.Implicit, GeneratedChat: r.GeneratedChat, Episode: r.Episode, Tokens: r.Tokens,
	}
	for _, hash := range r.Images {
		f := images.numberedByHash(hash)
		if f == nil {
			return nil
		}
		d.images = append(d.images, rowImage{imageFile: f, name: f.Path})
	}
	return d
}
