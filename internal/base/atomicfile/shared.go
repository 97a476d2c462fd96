package atomicfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// This file writes cache files that several processes or nodes may write at once, with the same content and
// without working locks. The first to finish wins, because replacing a file breaks its readers on NFS, and can
// fail a concurrent link(2) anywhere. The winner removes the temporaries of other writers, living or dead.

// CreateShared writes a shared cache file unless it exists. fill is as for WriteFunc.
func CreateShared(path string, perm fs.FileMode, fill func(*os.File) error) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	return writeShared(path, nil, perm, fill)
}

// WriteShared writes a shared cache file that the caller has found missing or damaged. It always calls fill.
func WriteShared(path string, perm fs.FileMode, fill func(*os.File) error) error {
	old, _ := os.Stat(path)
	return writeShared(path, old, perm, fill)
}

// EnsureContent writes a shared cache file unless it has this content.
func EnsureContent(path string, content []byte, perm fs.FileMode) error {
	old, _ := os.Stat(path) // before the comparison, so that it is never a file that was published after it
	if stored, err := os.ReadFile(path); err == nil && bytes.Equal(stored, content) {
		return nil
	}
	return writeShared(path, old, perm, Content(content))
}

// writeShared replaces old, which is nil for a missing file. Any other file at path is another writer's result.
func writeShared(path string, old fs.FileInfo, perm fs.FileMode, fill func(*os.File) error) error {
	hasWinner := func() bool {
		now, err := os.Stat(path)
		return err == nil && (!os.SameFile(old, now) || !old.ModTime().Equal(now.ModTime())) // inode numbers are reused
	}
	err := writeTemp(path, perm, fill, func(temp string) error {
		if hasWinner() {
			return nil
		}
		return publish(temp, path, old != nil)
	})
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		removeAll(temporaries(path)) // those of dead writers may be what fills the disk
	case errors.Is(err, fs.ErrExist), errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ESTALE):
		if hasWinner() {
			return nil
		}
	}
	return err
}

// publish renames temp to path, and removes the other temporaries. It lists them before the rename: a writer
// that starts after it takes the new file for the one to replace, and so needs its temporary.
func publish(temp, path string, replace bool) error {
	others := temporaries(path)
	move := RenameNoReplace
	if replace {
		move = os.Rename
	}
	if err := move(temp, path); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("another process removed the unfinished %s, probably because the disk was full: %w", path, fs.ErrNotExist)
	} else if err != nil {
		return err
	}
	removeAll(others)
	return SyncDir(filepath.Dir(path))
}

// RenameNoReplace renames a file, or returns fs.ErrExist if the target exists. The check is atomic
// on file systems with hard links.
func RenameNoReplace(from, to string) error {
	if os.Link(from, to) == nil {
		os.Remove(from) // a leftover is harmless
		return nil
	}
	if _, err := os.Stat(to); err == nil {
		return fs.ErrExist
	}
	return os.Rename(from, to)
}

func temporaries(path string) (found []string) {
	dir := filepath.Dir(path)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), tempPrefix(path)) {
			found = append(found, filepath.Join(dir, e.Name()))
		}
	}
	return found
}

// removeAll removes the paths on a best-effort basis.
func removeAll(paths []string) {
	for _, path := range paths {
		os.RemoveAll(path)
	}
}
