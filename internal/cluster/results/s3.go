package results

import (
	"context"
	"os"
	"time"

	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// S3 is the Source for the run directory at an s3:// URI. It continues an interrupted
// fetch file by file, and pins each download to the object's ETag.
type S3 string

func (s S3) list(ctx context.Context) (files []File, _ error) {
	objects, err := store.List(ctx, string(s))
	for _, o := range objects {
		if isResult(o.Name) {
			files = append(files, File{o.Name, o.Size})
		}
	}
	return files, err
}

func (s S3) download(ctx context.Context, f File, current, staged string, m *meter) error {
	o, err := store.Head(ctx, store.Join(string(s), f.Name))
	if err != nil {
		return err
	}
	isCopy := func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Size() == o.Size && info.ModTime().Equal(o.Modified)
	}
	switch {
	case isCopy(current):
		m.skip(f.Size)
		return os.RemoveAll(staged)
	case isCopy(staged):
		m.skip(f.Size)
		return nil
	}
	if err := o.Download(ctx, staged); err != nil {
		return err
	}
	m.add(f.Size)
	return os.Chtimes(staged, time.Time{}, o.Modified)
}
