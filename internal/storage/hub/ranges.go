package hub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Connections is the number of ranged requests that a download runs at once.
const Connections = 8

const (
	minRangeLen = 1 << 20
	// bufferedRanges exceeds Connections, so that one slow range does not idle the others at once.
	bufferedRanges = Connections + 4

	logInterval   = 5 * time.Second
	touchInterval = 100 * time.Millisecond
)

// maxRangeLen is a variable for tests.
var maxRangeLen int64 = 8 << 20

// transfer downloads one file over parallel ranged requests. Ranges wait in memory and are
// appended in order. So the partial file is a prefix from which any release can resume, even
// after a kill, and hashing never reads the disk.
type transfer struct {
	source *fileSource
	blob   *partialBlob

	received atomic.Int64 // bytes in the blob and in the buffers
	peak     atomic.Int64 // of received, which a server without ranges resets

	mu                    sync.Mutex
	lastTouch, lastLogged time.Time
	loggedBytes           int64
}

// transfer appends the missing bytes to blob.
func (d *downloader) transfer(ctx context.Context, blob *partialBlob) (err error) {
	source := &fileSource{client: d.client, path: d.client.filePath(d.commit, blob.remote.Path)}
	t := &transfer{source: source, blob: blob, lastLogged: time.Now(), loggedBytes: blob.size}
	ticking := progress.With(ctx, func() { progress.Tick(ctx); t.reportProgress() })
	for err == nil && blob.size < blob.remote.Size {
		err = t.appendRanges(ticking)
	}
	return err
}

// bufferedRange is a range that is downloaded ahead of the end of the partial file.
type bufferedRange struct {
	offset int64
	data   []byte // its capacity is the length of the range
	done   chan error
}

// appendRanges streams one range into the blob and, once its response shows that the server
// supports ranges, fetches the rest beside it. It returns nil early if the server then ignores one.
func (t *transfer) appendRanges(ctx context.Context) error {
	size := t.blob.remote.Size
	rangeLen := min(max((size+Connections-1)/Connections, minRangeLen), maxRangeLen)
	firstEnd := min(t.blob.size+rangeLen, size)
	t.received.Store(t.blob.size)
	if firstEnd == size {
		return t.stream(ctx, size, func() {})
	}
	// Outside Go's heap, the buffers neither raise the collector's target nor outlast the download.
	buffers, err := syscall.Mmap(-1, 0, int(bufferedRanges*rangeLen),
		syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return fmt.Errorf("allocating the download's buffers: %w", err)
	}
	defer syscall.Munmap(buffers)

	ctx, cancel := context.WithCancel(ctx)
	toFetch, toWrite := make(chan *bufferedRange, bufferedRanges), make(chan *bufferedRange, bufferedRanges)
	var workers sync.WaitGroup
	defer func() { cancel(); close(toFetch); workers.Wait() }()
	next := firstEnd
	enqueue := func(buffer []byte) {
		if n := min(rangeLen, size-next); n > 0 {
			r := &bufferedRange{next, buffer[:0:n], make(chan error, 1)}
			next += n
			toFetch <- r
			toWrite <- r
		}
	}
	for buffer := range slices.Chunk(buffers, int(rangeLen)) {
		enqueue(buffer)
	}
	started := 0
	startWorkers := func(total int) {
		for ; started < total; started++ {
			workers.Go(func() {
				for r := range toFetch {
					r.done <- t.fill(ctx, r)
				}
			})
		}
	}
	if err := t.stream(ctx, firstEnd, func() { startWorkers(Connections - 1) }); err != nil || t.blob.size != firstEnd {
		return err
	}
	startWorkers(Connections)
	for len(toWrite) > 0 {
		r := <-toWrite
		fetchErr := <-r.done
		if _, err := t.blob.Write(r.data); err != nil || errors.Is(fetchErr, errNoRanges) { // a resume uses an incomplete range too
			return err
		} else if fetchErr != nil {
			return fetchErr
		}
		enqueue(r.data)
	}
	return nil
}

// stream writes to the blob up to end, and calls onRange when a ranged response begins. A server
// without ranges sends the whole file instead.
func (t *transfer) stream(ctx context.Context, end int64, onRange func()) error {
	blob, size := t.blob, t.blob.remote.Size
	receive := func(body io.Reader, resp *http.Response) error {
		until := size
		if resp.StatusCode == http.StatusPartialContent {
			until = end
			onRange()
		} else if err := blob.reset(); err != nil {
			return err
		} else {
			t.received.Store(0)
		}
		_, err := io.CopyN(blob, t.counted(ctx, body), until-blob.size)
		return err
	}
	return t.retryUntil(ctx, end, func() int64 { return blob.size }, func() error {
		if blob.size > 0 || end < size {
			if err := t.source.get(ctx, byteRange{blob.size, end}, receive); !errors.Is(err, errNoRanges) {
				return err
			}
		}
		return t.source.get(ctx, byteRange{}, receive)
	})
}

// fill downloads a range into its buffer.
func (t *transfer) fill(ctx context.Context, r *bufferedRange) error {
	position, end := func() int64 { return r.offset + int64(len(r.data)) }, r.offset+int64(cap(r.data))
	return t.retryUntil(ctx, end, position, func() error {
		return t.source.get(ctx, byteRange{position(), end}, func(body io.Reader, resp *http.Response) error {
			if resp.StatusCode != http.StatusPartialContent {
				return errNoRanges
			}
			n, err := io.ReadFull(t.counted(ctx, body), r.data[len(r.data):cap(r.data)])
			r.data = r.data[:len(r.data)+n]
			return err
		})
	})
}

// retryUntil repeats request until position reaches end. Progress resets the retry limits.
func (t *transfer) retryUntil(ctx context.Context, end int64, position func() int64, request func() error) error {
	for furthest := position(); furthest < end; furthest = max(furthest, position()) {
		peak := t.peak.Load()
		err := t.source.client.retry(ctx, func() error {
			err := request()
			if err == io.EOF || err == io.ErrUnexpectedEOF {
				err = fmt.Errorf("%w: the response ended after %d of %d bytes", errNetwork, position(), t.blob.remote.Size)
			}
			if position() > furthest && (err == nil || errors.Is(err, errNetwork)) {
				return nil
			}
			return err
		})
		// A server that limits a client's connections rejects one range while it serves the others.
		delayed, _ := errors.AsType[delayError](err)
		if crowdedOut := errors.Is(err, errNetwork) && delayed.delay == 0 && t.peak.Load() > peak; err != nil && !crowdedOut {
			return err
		}
	}
	return nil
}

func (t *transfer) counted(ctx context.Context, body io.Reader) io.Reader {
	return withTicks(ctx, readerFunc(func(p []byte) (int, error) {
		n, err := body.Read(p)
		if received := t.received.Add(int64(n)); received > t.peak.Load() {
			t.peak.Store(received)
		}
		return n, err
	}))
}

// reportProgress shows, at intervals, other processes that the download is alive and the user how far it is.
func (t *transfer) reportProgress() {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.blob.remote
	now := time.Now()
	done := t.received.Load()
	if now.Sub(t.lastTouch) >= touchInterval {
		t.blob.touch()
		t.lastTouch = now
	}
	if progress.Due(t.lastLogged.Add(logInterval)) {
		elapsed := now.Sub(t.lastLogged)
		if rate := int64(float64(done-t.loggedBytes) / elapsed.Seconds()); rate > 0 {
			t.source.client.log("%s: %s of %s (%d%%), %s/s", f.Path, text.Bytes(done), text.Bytes(f.Size), 100*done/f.Size, text.Bytes(rate))
		}
		t.lastLogged, t.loggedBytes = now, done
	}
}
