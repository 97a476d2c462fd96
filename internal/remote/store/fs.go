package store

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"syscall"
	"time"
)

// prefixFS presents the objects below a URI as files.
type prefixFS struct {
	ctx  context.Context
	root string
}

func checkName(name string) error {
	if !fs.ValidPath(name) {
		return &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	return nil
}

func (p prefixFS) Open(name string) (fs.File, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	uri := Join(p.root, name)
	o, err := Head(p.ctx, uri)
	f := &file{ctx: p.ctx, object: o}
	if errors.Is(err, fs.ErrNotExist) {
		f.object = Object{URI: uri, isDir: true}
		f.entries, err = p.ReadDir(name)
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (p prefixFS) ReadFile(name string) ([]byte, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	return ReadFile(p.ctx, Join(p.root, name))
}

func (p prefixFS) ReadDir(name string) (entries []fs.DirEntry, _ error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	objects, err := list(p.ctx, Join(p.root, name), new("/"))
	if err == nil && len(objects) == 0 {
		err = notExist(Join(p.root, name))
	}
	for _, o := range objects {
		entries = append(entries, fs.FileInfoToDirEntry(fileInfo{o}))
	}
	return entries, err
}

// file reads one version of an object, or the entries of a directory.
type file struct {
	ctx      context.Context
	object   Object
	offset   int64 // of the next request
	buffered []byte
	entries  []fs.DirEntry
}

func (f *file) Stat() (fs.FileInfo, error) { return fileInfo{f.object}, nil }
func (f *file) Close() error               { return nil }

func (f *file) Read(dst []byte) (int, error) {
	if f.object.isDir {
		return 0, &fs.PathError{Op: "read", Path: f.object.URI, Err: syscall.EISDIR}
	}
	if len(f.buffered) == 0 {
		// Requests grow from 1 MiB, since some callers read only a header.
		part := make([]byte, min(f.offset+1<<20, partSize, f.object.Size-f.offset))
		if len(part) == 0 {
			return 0, io.EOF
		}
		if err := f.object.readAt(f.ctx, f.offset, part); err != nil {
			return 0, err
		}
		f.buffered, f.offset = part, f.offset+int64(len(part))
	}
	n := copy(dst, f.buffered)
	f.buffered = f.buffered[n:]
	return n, nil
}

func (f *file) ReadDir(n int) (entries []fs.DirEntry, _ error) {
	if n > 0 && len(f.entries) == 0 {
		return nil, io.EOF
	}
	if n <= 0 || n > len(f.entries) {
		n = len(f.entries)
	}
	entries, f.entries = f.entries[:n:n], f.entries[n:]
	return entries, nil
}

type fileInfo struct{ object Object }

func (i fileInfo) Name() string       { return path.Base(i.object.URI) }
func (i fileInfo) Size() int64        { return i.object.Size }
func (i fileInfo) ModTime() time.Time { return i.object.Modified.UTC().Truncate(time.Second) }
func (i fileInfo) IsDir() bool        { return i.object.isDir }
func (i fileInfo) Sys() any           { return nil }

func (i fileInfo) Mode() fs.FileMode {
	if i.IsDir() {
		return fs.ModeDir | 0o555
	}
	return 0o444
}
