package hf_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
)

type memoryFile struct {
	bytes.Buffer
	closed   bool
	closeErr error
}

func (f *memoryFile) Close() error {
	f.closed = true
	return f.closeErr
}

func TestStreamWritesOneFileAtATime(t *testing.T) {
	x := export(tiny(true))
	x.MaxShard = 3000
	files, last := map[string]*memoryFile{}, &memoryFile{closed: true}
	check(t, hf.StreamHuggingFace(func(name string) (io.WriteCloser, error) {
		if !last.closed {
			t.Errorf("%s was created before the previous file was closed", name)
		}
		last = &memoryFile{}
		files[name] = last
		return last, nil
	}, x))
	dir := written(t, x)
	for _, name := range listing(t, dir) {
		if f := files[name]; f == nil || !f.closed || f.String() != file(t, dir, name) {
			t.Errorf("streamed %s is missing, open, or differs from the written file", name)
		}
	}
}

func TestStreamReportsCloseError(t *testing.T) {
	create := func(string) (io.WriteCloser, error) { return &memoryFile{closeErr: io.ErrClosedPipe}, nil }
	if err := hf.StreamHuggingFace(create, export(tiny(true))); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("error = %v, want %v", err, io.ErrClosedPipe)
	}
}
