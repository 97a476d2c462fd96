package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// Kind is the format of an output file.
type Kind struct {
	Name      string // with its article, such as "a zip file"
	Signature string // what every such file begins with, in any case
}

// WriteOutput is WriteFunc for a path that the user has named. It writes through to a character device or a pipe,
// and follows symbolic links. It refuses to replace a file that is neither empty nor of this kind.
func WriteOutput(path string, kind Kind, fill func(*os.File) error) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case info.Mode()&(fs.ModeCharDevice|fs.ModeNamedPipe) != 0:
		return writeThrough(path, fill)
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s exists, and is not a file", path)
	case info.Size() > 0:
		if err := kind.check(path); err != nil {
			return err
		}
	}
	target, err := followLinks(path)
	if err != nil {
		return err
	}
	return WriteFunc(target, 0o666, fill)
}

// Content returns a fill function that writes data.
func Content(data []byte) func(*os.File) error {
	return func(f *os.File) error {
		_, err := f.Write(data)
		return err
	}
}

func (k Kind) check(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	start, err := io.ReadAll(io.LimitReader(f, int64(len(k.Signature))))
	if err == nil && !strings.EqualFold(string(start), k.Signature) {
		return fmt.Errorf("%s exists, and is not %s", path, k.Name)
	}
	return err
}

func writeThrough(path string, fill func(*os.File) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(fill(f), f.Close())
}

// followLinks is filepath.EvalSymlinks for a file that need not exist. The caller has ruled out a loop.
func followLinks(path string) (string, error) {
	dir, name := filepath.Split(path) // not cleaned: ".." after a link leads to the parent of its target
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, name)
	target, err := os.Readlink(path)
	switch {
	case err != nil:
		return path, nil
	case filepath.IsAbs(target):
		return followLinks(target)
	}
	return followLinks(dir + string(filepath.Separator) + target)
}
