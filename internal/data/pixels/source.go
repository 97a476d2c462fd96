package pixels

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// ErrOutsideRoot marks a path that leaves its root, also through a symbolic link.
var ErrOutsideRoot = errors.New("the path leads outside")

// LinkError is an ErrOutsideRoot for a path that leaves its root only through a symbolic link.
type LinkError struct{ Root, Link, Target string }

func (e *LinkError) Error() string {
	return fmt.Sprintf("%v %s, through the link from %.200q to %.200q", ErrOutsideRoot, e.Root, e.Link, e.Target)
}

func (e *LinkError) Unwrap() error { return ErrOutsideRoot }

// MissingError is the fs.ErrNotExist of the image at this path.
type MissingError string

func (e MissingError) Error() string { return fmt.Sprintf("%.200q: %v", string(e), fs.ErrNotExist) }
func (e MissingError) Unwrap() error { return fs.ErrNotExist }

// extensions are those of image files. The formats from .avif on get advice to convert them.
var extensions = strings.Fields(".png .jpg .jpeg .jpe .jfif .webp .gif .bmp .tif .tiff .avif .heic .heif .jxl .jp2")

// HasExtension reports whether a name ends like that of an image file.
func HasExtension(name string) bool {
	end := name[max(len(name)-len(".jpeg"), 0):]
	return slices.Contains(extensions, strings.ToLower(filepath.Ext(end)))
}

// Join returns the path of the image that a row names: relative to root, absolute, or as a file:// URL.
func Join(root, name string) string {
	join := func(path string) string {
		if filepath.IsAbs(path) {
			return filepath.Clean(path)
		}
		return filepath.Join(root, path)
	}
	name = strings.TrimPrefix(name, "file://")
	if strings.Contains(name, `\`) {
		if _, err := os.Lstat(join(name)); err != nil { // written on Windows
			name = strings.ReplaceAll(name, `\`, "/")
		}
	}
	return join(name)
}

// Resolve is Join without symbolic links. The image must be below root, so that a dataset cannot make
// a run read other files. A link there may also lead into one of linkTargets, or from a snapshot of the
// Hugging Face cache to that cache's blobs.
func Resolve(root, name string, linkTargets ...string) (string, error) {
	if rest, ok := strings.CutPrefix(name, "s3://"); ok {
		bucket, _, _ := strings.Cut(rest, "/")
		return "", fmt.Errorf("URLs are not fetched; set both data.images.root and data.images.strip_prefix to s3://%.63s, "+
			"or to a longer prefix that all images share", bucket)
	} else if strings.Contains(strings.TrimPrefix(name, "file://"), "://") {
		return "", errors.New("URLs are not fetched; download the image, and give its path")
	}
	root, err := filepath.Abs(root)
	if err != nil {
		return "", err
	}
	realRoot, err := filepath.EvalSymlinks(root)
	if err != nil {
		return "", err
	}
	path := Join(root, name)
	real, err := filepath.EvalSymlinks(path)
	switch {
	case errors.Is(err, syscall.ENAMETOOLONG):
		return "", errors.New(`it is too long for a path; write base64 as a data URL, such as "data:image/png;base64,..."`)
	case errors.Is(err, fs.ErrNotExist):
		return "", MissingError(path)
	case err != nil:
		return "", err
	}
	if isBelow(realRoot, real) {
		return real, nil
	} else if !isBelow(root, path) && !isBelow(realRoot, path) {
		return "", fmt.Errorf("%w %s", ErrOutsideRoot, root)
	}
	isTarget := func(dir string) bool {
		absolute, _ := filepath.Abs(dir) // it has worked for root
		resolved, err := filepath.EvalSymlinks(absolute)
		return dir != "" && err == nil && isBelow(resolved, real)
	}
	if !isCacheBlob(realRoot, real) && !slices.ContainsFunc(linkTargets, isTarget) {
		return "", &LinkError{root, path, real}
	}
	return real, nil
}

// isCacheBlob reports whether root is in a snapshot of a Hugging Face cache, and path is a blob of that repository
// (REPO/blobs/HASH) or of the cache's shared store (blobs/XX/HASH).
func isCacheBlob(root, path string) bool {
	dir := filepath.Dir(path)
	if filepath.Base(dir) == "blobs" {
		return isBelow(filepath.Join(filepath.Dir(dir), "snapshots"), root)
	}
	store := filepath.Dir(dir)
	inCache, _ := filepath.Rel(filepath.Dir(store), root) // both are absolute
	repo, inRepo, _ := strings.Cut(inCache, "/")
	return filepath.Base(store) == "blobs" && strings.Contains(repo, "--") && isBelow("snapshots", inRepo)
}

func isBelow(dir, path string) bool {
	inside, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(inside)
}

// ReadFile reads an image file, unless it is too large or not a regular file.
func ReadFile(path string) ([]byte, error) {
	info, err := os.Stat(path) // opening a pipe would block
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file; name an image", path)
	case info.Size() > maxFileBytes:
		return nil, errFileSize
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content := make([]byte, info.Size())
	_, err = io.ReadFull(f, content)
	return content, err
}

// IsDataURL reports whether source holds an image itself, and so is no path.
func IsDataURL(source string) bool { return strings.HasPrefix(source, "data:") }

// DecodeDataURL returns the content of a data URL. It accepts both base64 alphabets, line breaks and
// missing padding, and ignores the media type.
func DecodeDataURL(url string) ([]byte, error) {
	kind, encoded, _ := strings.Cut(url, ",")
	if !strings.HasSuffix(kind, ";base64") {
		return nil, errors.New(`the data URL is not in base64; write it as "data:image/png;base64,..."`)
	}
	encoding := base64.RawStdEncoding
	if strings.ContainsAny(encoded, "-_") {
		encoding = base64.RawURLEncoding
	}
	content, err := encoding.DecodeString(strings.Trim(encoded, "= \r\n"))
	if err != nil {
		return nil, fmt.Errorf("the data URL is damaged (%w); encode the image again", err)
	}
	return content, nil
}
