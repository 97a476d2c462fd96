// Package imageref finds the references to images in the values of rows, and resolves them to files.
// It knows no layouts or tokens.
package imageref

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// Source is a path, a data URL, or the bytes in a table.
type Source struct {
	Name        string
	Binary      []byte
	IsVideoFile bool // the row gives it as a whole video, and not as a frame or an image
}

// IsPath reports whether the image is in a file of its own.
func (s Source) IsPath() bool { return s.Binary == nil && !pixels.IsDataURL(s.Name) }

// Root is where the paths of rows start, and a folder that links there may lead into.
type Root struct {
	Dir, LinkTarget, StripPrefix string
	IsDefault                    bool // Dir is the folder of the rows, whose paths may also start at its mediaFolders
}

var mediaFolders = []string{"images", "videos"}

// ForSplit returns the root for the rows in a folder. Splits often use the same file names, so if those rows
// are in a folder such as test, a root such as train/images beside it stands for test/images.
func ForSplit(root, folder string) string {
	if rest, ok := BelowTrainingSplit(root, folder); ok && exists(filepath.Join(folder, rest)) {
		return filepath.Join(folder, rest)
	}
	return root
}

// BelowTrainingSplit returns the path of root in the training split's folder, if folder is that of a held-out split beside it.
func BelowTrainingSplit(root, folder string) (rest string, ok bool) {
	if use, ok := dataset.UseOfWords(filepath.Base(folder)); !ok || use == dataset.Training {
		return "", false
	}
	parent, _ := filepath.Abs(filepath.Dir(folder)) // after an error, Rel fails
	absolute, _ := filepath.Abs(root)
	relative, _ := filepath.Rel(parent, absolute)
	split, rest, _ := strings.Cut(filepath.ToSlash(relative), "/")
	use, ok := dataset.UseOfWords(split)
	return rest, ok && use == dataset.Training
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Strip returns the path of s from r.Dir.
func (r Root) Strip(s Source) Source {
	s = r.withoutPrefix(s)
	if !r.IsDefault || !s.IsPath() || filepath.Ext(s.Name) == "" || !filepath.IsLocal(s.Name) || exists(pixels.Join(r.Dir, s.Name)) {
		return s
	}
	for _, folder := range mediaFolders {
		if name := folder + "/" + s.Name; exists(pixels.Join(r.Dir, name)) {
			s.Name = name
			break
		}
	}
	return s
}

// MayHave reports whether a path names a file in r, or one that is missing from a folder there.
func (r Root) MayHave(name string) bool {
	name = r.Strip(Source{Name: name}).Name
	folder := filepath.Dir(name)
	return exists(pixels.Join(r.Dir, name)) || filepath.IsLocal(folder) && folder != "." && exists(pixels.Join(r.Dir, folder))
}

// WithExtension completes the id of an image that has a file of that name.
func (r Root) WithExtension(s Source) Source {
	if !s.IsPath() || pixels.HasExtension(s.Name) {
		return s
	}
	for _, extension := range []string{"", ".jpg", ".png", ".jpeg", ".JPEG", ".JPG", ".tif", ".tiff", ".webp", ".bmp"} {
		named := Source{Name: s.Name + extension}
		if exists(pixels.Join(r.Dir, r.Strip(named).Name)) {
			return named
		}
	}
	return s
}

// withoutPrefix makes a path below r.StripPrefix relative. Either may separate its folders with / or \.
func (r Root) withoutPrefix(s Source) Source {
	const separators = `/\`
	isAbsolute := func(path string) bool { return strings.IndexAny(path, separators) == 0 }
	rest := strings.TrimPrefix(s.Name, "file://")
	if r.StripPrefix == "" || isAbsolute(rest) != isAbsolute(r.StripPrefix) {
		return s
	}
	for folder := range strings.FieldsFuncSeq(r.StripPrefix, func(c rune) bool { return strings.ContainsRune(separators, c) }) {
		after, found := strings.CutPrefix(strings.TrimLeft(rest, separators), folder)
		if !found || !isAbsolute(after) {
			return s
		}
		rest = after
	}
	s.Name = strings.TrimLeft(rest, separators)
	return s
}

// Resolve is pixels.Resolve with the fix in its errors.
func (r Root) Resolve(name string) (string, error) {
	path, err := pixels.Resolve(r.Dir, name, r.LinkTarget)
	if _, isLink := errors.AsType[*pixels.LinkError](err); isLink {
		err = fmt.Errorf("%w; to allow that, set data.images.link_target to a folder that has the target", err)
	} else if errors.Is(err, pixels.ErrOutsideRoot) || errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w; correct the path, or set data.images.root to the folder that has the images", err)
	}
	return path, err
}

// Check reads the header of an image.
func (r Root) Check(s Source) (err error) {
	content := s.Binary
	if s.IsPath() {
		var path string
		if path, err = r.Resolve(r.Strip(s).Name); err == nil {
			content, err = pixels.ReadFile(path)
		}
	} else if content == nil {
		content, err = pixels.DecodeDataURL(s.Name)
	}
	if err == nil {
		_, _, err = pixels.Size(content)
	}
	return err
}

// Store copies an embedded image into a cache directory. It does not sync, because every call compares the copy.
func Store(dir string, content []byte, hash Hash) (string, error) {
	path, err := filepath.Abs(filepath.Join(dir, "images", fmt.Sprintf("%02x/%x", hash[0], hash)))
	if err != nil || hasContent(path, content) {
		return path, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	temp, err := atomicfile.CreateTemp(path, 0o644)
	if err != nil {
		return "", err
	}
	defer os.Remove(temp.Name())
	_, err = temp.Write(content)
	if err := cmp.Or(err, temp.Close()); err != nil {
		return "", err
	}
	if atomicfile.RenameNoReplace(temp.Name(), path) == nil || hasContent(path, content) {
		return path, nil
	}
	return path, os.Rename(temp.Name(), path)
}

func hasContent(path string, content []byte) bool {
	stored, _ := os.ReadFile(path)
	return bytes.Equal(stored, content)
}
