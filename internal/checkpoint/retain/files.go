// Package retain keeps what a run has read of a model for its checkpoints and exports, because the model's folder
// or a cache may be removed or replaced during the run.
package retain

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Files has the contents of config, tokenizer and processor files, by path. A nil one reads from disk.
type Files map[string][]byte

// ReadFiles reads the hfcache.MetadataFiles of each directory that is not "".
func ReadFiles(dirs ...string) (Files, error) {
	files := Files{}
	for _, dir := range slices.Compact(slices.Sorted(slices.Values(dirs))) {
		for _, name := range hfcache.MetadataFiles {
			path := filepath.Join(dir, name)
			if _, err := os.Lstat(path); dir == "" || errors.Is(err, fs.ErrNotExist) {
				continue
			}
			content, err := readRegularFile(path)
			if errors.Is(err, fs.ErrNotExist) && !slices.Contains(hfcache.Companions, name) {
				continue // exports need only the tokenizer's files to be whole
			} else if err != nil {
				return nil, fmt.Errorf("%w; the export needs this file, so restore or remove it", err)
			}
			files[path] = content
		}
	}
	return files, nil
}

func readRegularFile(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s: not a regular file", path)
	}
	return textfile.Read(path)
}

// ReadFile is textfile.Read at the time of ReadFiles. The caller must not change the result.
func (f Files) ReadFile(path string) ([]byte, error) {
	if f == nil {
		return readRegularFile(path)
	}
	content, ok := f[path]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	return content, nil
}
