// Package store reads and writes files that are named by a local path or an s3:// URI.
// It must not know what the files contain.
//
// S3 is configured like the AWS CLI, by the environment and ~/.aws. A directory on S3 is
// a key prefix. A missing object is an [fs.ErrNotExist]; any other failed request is a
// [RequestError], which says nothing about the object.
package store

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

const scheme = "s3://"

// IsURI reports whether name is on S3.
func IsURI(name string) bool { return strings.HasPrefix(name, scheme) }

// Join is filepath.Join for paths and URIs.
func Join(base string, elem ...string) string {
	if rest, ok := strings.CutPrefix(base, scheme); ok {
		return scheme + path.Join(rest, path.Join(elem...))
	}
	return filepath.Join(base, filepath.Join(elem...))
}

// ReadFunc returns the content of a directory's file.
type ReadFunc func(name string) ([]byte, error)

// Files returns a reader of the files in dir. It sends no request, and fails only for an invalid URI or client.
func Files(ctx context.Context, dir string) (ReadFunc, error) {
	if !IsURI(dir) {
		return os.DirFS(dir).(fs.ReadFileFS).ReadFile, nil
	}
	_, _, err := connect(ctx, dir)
	return func(name string) ([]byte, error) { return ReadFile(ctx, Join(dir, name)) }, err
}

// ReadDir returns the Name and IsDir of a directory's entries, sorted. A link counts as a directory.
func ReadDir(ctx context.Context, dir string) (entries []Object, err error) {
	if IsURI(dir) {
		if entries, err = list(ctx, Join(dir), new("/")); err == nil && len(entries) == 0 {
			err = notExist(Join(dir))
		}
		return entries, err
	}
	files, err := os.ReadDir(dir)
	for _, f := range files {
		entries = append(entries, Object{Name: f.Name(), IsDir: !f.Type().IsRegular()})
	}
	return entries, err
}

// Open opens a file for sequential reading.
func Open(ctx context.Context, name string) (_ io.ReadCloser, size int64, _ error) {
	if IsURI(name) {
		o, err := Head(ctx, Join(name))
		if errors.Is(err, fs.ErrNotExist) { // a listing tells whether the bucket is missing
			_, listErr := ReadDir(ctx, name)
			err = cmp.Or(listErr, err)
		}
		return io.NopCloser(&reader{ctx: ctx, object: o}), o.Size, err
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, 0, err
	}
	f, err := os.Open(name)
	return f, info.Size(), err
}

// ReadFile returns the content of a file.
func ReadFile(ctx context.Context, name string) ([]byte, error) {
	if !IsURI(name) {
		return os.ReadFile(name)
	}
	content, _, err := readObject(ctx, name)
	return content, err
}

// ReadAt fills dst from a file, starting at offset. On S3 it is one range request.
func ReadAt(ctx context.Context, name string, offset int64, dst []byte) error {
	if IsURI(name) {
		return Object{URI: name}.readAt(ctx, offset, dst)
	}
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.ReadAt(dst, offset)
	return err
}

// WriteFile replaces a file atomically.
func WriteFile(ctx context.Context, name string, data []byte) error {
	if !IsURI(name) {
		return atomicfile.Write(name, data, 0o666)
	}
	_, err := Put(ctx, name, Always, data)
	return err
}
