package fetch

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Base downloads the base of an adapter if it is remote, and returns its name for model.Resolve.
func Base(ctx context.Context, f *peft.Folder, cacheDir string, o hub.Options) (string, error) {
	name, moved, err := f.LocateBase()
	if err != nil {
		return "", exit.User(err)
	}
	if moved && o.Log != nil {
		o.Log("the adapter's base %s is not there; using %s", f.Base.Name, name)
	}
	if quantized := f.QuantizedBase(); quantized != "" && o.Log != nil {
		o.Log("note: the adapter's base %s is stored in 4 bits; using its 16-bit model, %s", quantized, f.Base.Name)
	}
	o.Revision = "" // that of the adapter
	o.IgnoreAdapter = true
	if name, err = modelFiles(ctx, name, cacheDir, o); err != nil {
		return "", f.BaseError(err)
	}
	if err := CheckUnused(name, o); err != nil {
		return "", err
	}
	if warning := f.Warning(); warning != "" && o.Log != nil && !o.NoFileNotes {
		o.Log("warning: %s", warning)
	}
	return name, nil
}

// withBase completes the download of a model that may be an adapter, and returns its name
// for peft.Resolve.
func withBase(ctx context.Context, name, chosen, cacheDir string, o hub.Options) (string, error) {
	dir := peft.Find(hfcache.AtRevision(name, o.Revision))
	if dir == "" {
		return name, CheckUnused(name, o)
	}
	f, err := peft.OpenFolder(dir)
	if err != nil {
		return "", exit.User(err)
	}
	f.SetBase(chosen)
	base, err := Base(ctx, f, cacheDir, o)
	if err != nil || !store.IsURI(f.Base.Name) {
		return name, err
	}
	return linkAdapter(dir, base)
}

// linkAdapter returns a directory beside the download of a base, with links to an adapter's
// files and to that download. The adapter's own directory may be read-only.
func linkAdapter(dir, base string) (string, error) {
	dir, dirErr := filepath.Abs(dir)
	base, baseErr := filepath.Abs(base)
	links := map[string]string{peft.BaseLink: base}
	entries, listErr := os.ReadDir(dir)
	for _, e := range entries {
		name, path := e.Name(), filepath.Join(dir, e.Name())
		if (hfcache.IsNotice(name) || slices.Contains(hfcache.AdapterFiles, name) || slices.Contains(hfcache.Companions, name)) &&
			hfcache.Exists(path) {
			links[name] = path
		}
	}
	linked := fmt.Sprintf("%s.adapter-%.10x", base, sha256.Sum256(fmt.Append(nil, links)))
	errs := []error{dirErr, baseErr, listErr, os.MkdirAll(linked, 0o777)}
	for name, target := range links {
		if err := os.Symlink(target, filepath.Join(linked, name)); !errors.Is(err, fs.ErrExist) {
			errs = append(errs, err)
		}
	}
	return linked, errors.Join(errs...)
}
