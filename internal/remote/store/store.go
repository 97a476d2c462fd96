// Package store reads and writes files that are named by a local path or an s3:// URI.
// It must not know what the files contain.
//
// S3 is configured like the AWS CLI, by the environment and ~/.aws. A directory on S3 is
// a key prefix. A missing object is an [fs.ErrNotExist]; any other failed request is a
// [RequestError], which says nothing about the object.
package store

import (
	"context"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/atomicfile"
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

// FS returns the files below dir. It implements fs.ReadDirFS and fs.ReadFileFS.
func FS(ctx context.Context, dir string) (fs.FS, error) {
	if !IsURI(dir) {
		return os.DirFS(dir), nil
	}
	if _, _, err := connect(ctx, dir); err != nil {
		return nil, err
	}
	return prefixFS{ctx, dir}, nil
}

// Open opens a file for sequential reading.
func Open(ctx context.Context, name string) (fs.File, error) {
	if !IsURI(name) {
		return os.Open(name)
	}
	return prefixFS{ctx, name}.Open(".")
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
