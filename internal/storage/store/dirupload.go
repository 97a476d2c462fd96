package store

import (
	"context"
	"crypto/rand"
	"io"
	"maps"
	"slices"
	"sync"
)

// streamedParts is the number of a DirUpload's parts in flight. One process sends what all ranks hold.
const streamedParts = 16

// DirUpload is ReplaceDir for files that are streamed, one after another, and never on a disk. After
// a failed request, the caller streams the same files again, and only the missing ones are sent.
type DirUpload struct {
	ctx         context.Context
	uri, marker string
	writeID     string // the same for all tries, so that each recognizes an earlier one's objects

	staged  map[string]*Writer // transferred, but not yet visible
	created map[string]bool
	vacated bool
}

// NewDirUpload sends no request. The caller must call Abort, also after Commit.
func NewDirUpload(ctx context.Context, uri, marker string) *DirUpload {
	return &DirUpload{ctx: ctx, uri: uri, marker: marker, writeID: rand.Text(), staged: map[string]*Writer{}, created: map[string]bool{}}
}

// Transferred returns the number of files that need not be sent again.
func (u *DirUpload) Transferred() int { return len(u.staged) + len(u.created) }

// Create begins a file. Closing it transfers the rest, but creates no object.
func (u *DirUpload) Create(name string) (io.WriteCloser, error) {
	if u.staged[name] != nil || u.created[name] {
		return writeCloser{io.Discard, func() error { return nil }}, nil
	}
	w := NewWriter(u.ctx, Join(u.uri, name), IfAbsent)
	w.metadata[writeIDKey] = u.writeID
	w.parallel = streamedParts
	return writeCloser{w, func() error {
		w.flush()
		if w.err != nil {
			w.abort()
			return w.err
		}
		u.staged[name] = w
		return nil
	}}, nil
}

type writeCloser struct {
	io.Writer
	close func() error
}

func (w writeCloser) Close() error { return w.close() }

// Commit calls vacate to empty the directory, unless that has already succeeded, and creates the objects, marker last.
func (u *DirUpload) Commit(vacate func() error) error {
	if !u.vacated {
		if err := vacate(); err != nil {
			return err
		}
		u.vacated = true
	}
	var files []Object
	for _, name := range slices.Sorted(maps.Keys(u.staged)) {
		files = append(files, Object{Name: name})
	}
	for _, f := range markerLast(files, u.marker) {
		w := u.staged[f.Name]
		err := w.commit()
		if IsOutage(err) && !isContended(err) { // its parts are still good
			return err
		}
		delete(u.staged, f.Name)
		if err != nil {
			w.abort()
			return err
		}
		u.created[f.Name] = true
	}
	return nil
}

// Abort discards the files that are not committed, on a best-effort basis.
func (u *DirUpload) Abort() {
	var aborting sync.WaitGroup // in an outage, each takes its whole timeout
	for _, w := range u.staged {
		aborting.Go(w.abort)
	}
	aborting.Wait()
	clear(u.staged)
}
