package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"os"
	"path"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

const (
	partSize      = 16 << 20
	parallelParts = 4
	// contentionBackoff doubles with each repetition of a write that got a 409.
	contentionBackoff = 25 * time.Millisecond
	// cleanupTimeout bounds the requests that follow a failure or a cancellation.
	cleanupTimeout = 10 * time.Second
	// writeIDKey is object metadata that identifies the write which created the object.
	writeIDKey = "gofsdp-write"
)

// Condition is checked by S3 atomically with a write, which otherwise fails with ErrConflict.
type Condition struct{ match, noneMatch *string }

// Conditions that need no ETag.
var (
	Always   = Condition{}
	IfAbsent = Condition{noneMatch: new("*")}
)

// IfMatch requires that the object has this ETag or, for "", does not exist.
func IfMatch(etag string) Condition {
	if etag == "" {
		return IfAbsent
	}
	return Condition{match: &etag}
}

// Put writes an object and returns its ETag.
func Put(ctx context.Context, uri string, cond Condition, data []byte) (etag string, err error) {
	return upload(ctx, uri, cond, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// Upload streams what fill writes into an object, which appears only if fill succeeds. If S3
// asks to restart a multipart upload, fill is called again and must write the same bytes.
func Upload(ctx context.Context, uri string, cond Condition, fill func(io.Writer) error) error {
	_, err := upload(ctx, uri, cond, fill)
	return err
}

func upload(ctx context.Context, uri string, cond Condition, fill func(io.Writer) error) (etag string, _ error) {
	for attempt := 1; ; attempt++ {
		w := NewWriter(ctx, uri, cond)
		if err := fill(w); err != nil {
			w.abort()
			return "", cmp.Or(w.err, err)
		}
		if err := w.Close(); w.uploadID == nil || !w.awaitRetry(attempt, err) {
			return w.etag, err
		}
	}
}

// awaitRetry reports whether a write that ended with err is to be repeated, after a backoff.
func (w *Writer) awaitRetry(attempt int, err error) bool {
	return isContended(err) && attempt < maxAttempts && progress.Sleep(w.ctx, contentionBackoff<<attempt) == nil
}

// copyFile returns a fill function that writes a local file.
func copyFile(name string) func(io.Writer) error {
	return func(w io.Writer) error {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = io.Copy(w, f)
		return err
	}
}

// Writer uploads an object of unknown size, in parallel parts if it is large.
type Writer struct {
	ctx      context.Context
	uri      string
	client   *s3.Client // nil only if err is set
	at       address
	cond     Condition
	metadata map[string]string
	parallel int // the limit of parts in flight
	buffer   []byte
	etag     string
	err      error

	uploadID *string // nil until the first part is full
	parts    []*types.CompletedPart
	group    *errgroup.Group
	groupCtx context.Context
	free     chan []byte // buffers of uploaded parts
}

// NewWriter starts an upload. The object appears at Close, unless ctx is canceled first.
func NewWriter(ctx context.Context, uri string, cond Condition) *Writer {
	client, at, err := connect(ctx, uri)
	return &Writer{
		ctx: ctx, uri: uri, client: client, at: at, err: err, cond: cond, parallel: parallelParts,
		metadata: map[string]string{writeIDKey: rand.Text()},
	}
}

// Write blocks while the limit of parts is in flight.
func (w *Writer) Write(data []byte) (written int, _ error) {
	for w.err == nil && written < len(data) {
		size := partSize * (1 + len(w.parts)/1000) // S3 allows 10,000 parts
		n := min(size-len(w.buffer), len(data)-written)
		w.buffer = append(w.buffer, data[written:written+n]...)
		written += n
		if len(w.buffer) == size {
			w.err = w.sendPart()
		}
	}
	return written, w.err
}

func (w *Writer) contentType() *string {
	return new(cmp.Or(mime.TypeByExtension(path.Ext(w.uri)), "application/octet-stream"))
}

func (w *Writer) explain(err error) error { return explain(w.ctx, w.uri, "s3:PutObject", err) }

// sendPart uploads the buffer in the background.
func (w *Writer) sendPart() error {
	if w.uploadID == nil {
		algorithm, keyID := Encryption(w.uri)
		out, err := w.client.CreateMultipartUpload(w.ctx, &s3.CreateMultipartUploadInput{
			Bucket: w.at.bucket, Key: w.at.key, Metadata: w.metadata,
			ContentType: w.contentType(), ChecksumAlgorithm: types.ChecksumAlgorithmCrc32,
			ServerSideEncryption: algorithm, SSEKMSKeyId: keyID,
		})
		if err != nil {
			return w.explain(err)
		}
		w.uploadID, w.free = out.UploadId, make(chan []byte, w.parallel+1)
		w.group, w.groupCtx = errgroup.WithContext(w.ctx)
		w.group.SetLimit(w.parallel)
	}
	data, part := w.buffer, &types.CompletedPart{PartNumber: new(int32(len(w.parts) + 1))}
	w.parts = append(w.parts, part)
	w.group.Go(func() error {
		out, err := w.client.UploadPart(w.groupCtx, &s3.UploadPartInput{
			Bucket: w.at.bucket, Key: w.at.key, UploadId: w.uploadID, PartNumber: part.PartNumber,
			Body: bytes.NewReader(data), ChecksumAlgorithm: types.ChecksumAlgorithmCrc32,
		})
		if err == nil {
			part.ETag, part.ChecksumCRC32 = out.ETag, out.ChecksumCRC32
			w.free <- data[:0]
			progress.Tick(w.ctx)
		}
		return w.explain(err)
	})
	select {
	case w.buffer = <-w.free:
	default:
		w.buffer = make([]byte, 0, partSize)
	}
	return context.Cause(w.groupCtx)
}

// flush sends the last part, waits for all parts and frees their buffers.
func (w *Writer) flush() {
	if w.err == nil && len(w.buffer) > 0 {
		w.err = w.sendPart()
	}
	if w.uploadID != nil {
		w.err = cmp.Or(w.err, w.group.Wait())
	}
	w.buffer, w.free = nil, nil
}

// stage transfers a local file without creating the object. The caller commits or aborts.
func (w *Writer) stage(name string) error {
	err := copyFile(name)(w)
	w.err = cmp.Or(w.err, err)
	w.flush()
	return w.err
}

// Close creates the object, or discards the upload after an error.
func (w *Writer) Close() error {
	if w.uploadID != nil {
		w.flush()
	}
	if w.err == nil {
		w.err = w.commit()
	}
	if w.err != nil {
		w.abort()
	}
	return w.err
}

func (w *Writer) commit() (err error) {
	var etag *string
	for attempt := 1; ; attempt++ {
		etag, err = w.putOrComplete()
		// After a 409, a multipart upload has to start again from its first part.
		if err = w.explain(err); w.uploadID != nil || !w.awaitRetry(attempt, err) {
			break
		}
	}
	if errors.Is(err, fs.ErrNotExist) && w.cond.match != nil {
		return &fs.PathError{Op: "write", Path: w.uri, Err: ErrConflict}
	}
	if errors.Is(err, ErrConflict) || isContended(err) || err != nil && w.uploadID != nil {
		// If a response was lost, the retry fails because the first request succeeded.
		out, headErr := w.client.HeadObject(w.ctx, &s3.HeadObjectInput{Bucket: w.at.bucket, Key: w.at.key})
		if headErr == nil && out.Metadata[writeIDKey] == w.metadata[writeIDKey] {
			etag, err = out.ETag, nil
		} else if headErr == nil && isContended(err) && w.cond.noneMatch != nil {
			err = fmt.Errorf("%s: %w", w.uri, ErrConflict)
		}
	}
	w.etag = aws.ToString(etag)
	return err
}

func (w *Writer) putOrComplete() (etag *string, _ error) {
	if w.uploadID == nil {
		algorithm, keyID := Encryption(w.uri)
		out, err := w.client.PutObject(w.ctx, &s3.PutObjectInput{
			Bucket: w.at.bucket, Key: w.at.key, Body: bytes.NewReader(w.buffer), Metadata: w.metadata,
			ContentType: w.contentType(), IfMatch: w.cond.match, IfNoneMatch: w.cond.noneMatch,
			ServerSideEncryption: algorithm, SSEKMSKeyId: keyID,
		})
		if err != nil {
			return nil, err
		}
		return out.ETag, nil
	}
	var upload types.CompletedMultipartUpload
	for _, part := range w.parts {
		upload.Parts = append(upload.Parts, *part)
	}
	out, err := w.client.CompleteMultipartUpload(w.ctx, &s3.CompleteMultipartUploadInput{
		Bucket: w.at.bucket, Key: w.at.key, UploadId: w.uploadID,
		MultipartUpload: &upload, IfMatch: w.cond.match, IfNoneMatch: w.cond.noneMatch,
	})
	if err != nil {
		return nil, err
	}
	return out.ETag, nil
}

// abort discards the uploaded parts, on a best-effort basis.
func (w *Writer) abort() {
	if w.uploadID == nil {
		return
	}
	w.group.Wait()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(w.ctx), cleanupTimeout)
	defer cancel()
	w.client.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: w.at.bucket, Key: w.at.key, UploadId: w.uploadID})
}
