package data

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// listClassFolder reads a directory that has images and no data files as a folder per class. It writes rows
// with the columns "image" and "label" to the cache, and returns that file, or nil for any other directory.
func (s Settings) listClassFolder(dir string, w *walker, use dataset.Use, log func(string, ...any)) ([]file, error) {
	texts := slices.DeleteFunc(slices.Clone(w.files), func(f file) bool { return isBookkeeping(f.path) })
	if len(texts) > 0 && len(w.images) >= len(texts) &&
		slices.ContainsFunc(texts, func(f file) bool { return filepath.Ext(f.path) == ".txt" }) {
		log("warning: %s has %s, which its text files are read without; to train on them, list them in a metadata.jsonl with the columns file_name and text, and name that file",
			dir, text.Count(len(w.images), "image"))
	}
	if len(texts) > 0 || len(s.Include) > 0 {
		return nil, nil
	}
	var content []byte
	unnamed, others := sortOtherFiles(w.ctx, dir)
	classes, names := map[string]bool{}, imagesOfSplit(dir, slices.Concat(w.images, unnamed), use, log)
	for _, name := range names {
		class := path.Base(path.Dir(name))
		classes[class] = true
		content = fmt.Appendf(content, `{"image":%s,"label":%s}`+"\n", rows.AppendString(nil, name), rows.AppendString(nil, class))
	}
	if len(names) == 0 || len(classes) < 2 && use == dataset.Training {
		return nil, nil
	}
	log("data: reading %s of %s, with the names of %s as the column \"label\"", text.Count(len(names), "image"), dir, text.Count(len(classes), "folder"))
	if len(others) > 0 {
		log("data: leaving out %s of %s without an image, such as %s", text.Count(len(others), "file"), dir, others[0])
	}
	c, err := newCache(s.CacheDir, nil)
	if err != nil {
		return nil, err
	}
	list := filepath.Join(c.dir, fmt.Sprintf("classes-%.8x.jsonl", sha256.Sum256(append([]byte(realPath(dir)), content...))))
	err = atomicfile.EnsureContent(list, content, 0o644)
	return []file{{name: dir, path: list, size: int64(len(content)), imageDir: dir}}, err
}

// sortOtherFiles divides the files in folders below dir that have no image's extension by their content.
func sortOtherFiles(ctx context.Context, dir string) (images, others []string) {
	all := walker{ctx: ctx, include: []string{"*"}, seen: map[string]bool{}}
	all.directory(dir) // the first walk has reported any error
	for _, f := range all.files {
		switch {
		case pixels.HasExtension(f.path), filepath.Dir(f.path) == filepath.Clean(dir):
		case pixels.IsImageFile(f.path):
			images = append(images, f.path)
		default:
			others = append(others, f.path)
		}
	}
	return images, others
}

// imagesOfSplit returns the relative paths of the images in folders below dir. If folders such as train
// and test hold the classes, it selects one of them.
func imagesOfSplit(dir string, images []string, use dataset.Use, log func(string, ...any)) (names []string) {
	splits := map[dataset.Use][]string{}
	for _, image := range images {
		name := relative(dir, image)
		folders := strings.Split(path.Dir(name), "/")
		switch i := slices.IndexFunc(folders, func(folder string) bool { _, ok := dataset.UseOfSplit(folder); return ok }); {
		case folders[0] == ".":
		case i < 0 || i == len(folders)-1: // "train" may be a class
			names = append(names, name)
		default:
			split, _ := dataset.UseOfSplit(folders[i])
			splits[split] = append(splits[split], name)
		}
	}
	for _, split := range []dataset.Use{use, dataset.Validation, dataset.Testing, dataset.Training} {
		if splits[split] != nil {
			names = splits[split]
			break
		}
	}
	isClass := func(name string) bool { _, isSplit := dataset.UseOfSplit(path.Base(path.Dir(name))); return !isSplit }
	if !slices.ContainsFunc(names, isClass) {
		return nil
	}
	if len(names) < len(images) {
		log("data: leaving out %s of %s, in other splits or in no class folder", text.Count(len(images)-len(names), "image"), dir)
	}
	return names
}
