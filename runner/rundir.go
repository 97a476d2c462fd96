package runner

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/record"
)

// checkStorage rejects a run directory that is taken or cannot be created.
func checkStorage(r config.Run) error {
	at := filepath.Clean(r.StoragePath)
	info, err := os.Stat(at)
	for errors.Is(err, fs.ErrNotExist) && at != filepath.Dir(at) {
		at = filepath.Dir(at)
		info, err = os.Stat(at)
	}
	switch {
	case errors.Is(err, syscall.ENOTDIR), err == nil && !info.IsDir():
		return fmt.Errorf("run.storage_path: cannot create a directory at %s: a file is in the way; choose another path", r.StoragePath)
	case err != nil:
		return fmt.Errorf("run.storage_path: %w", err)
	case unix.Access(at, unix.W_OK|unix.X_OK) != nil:
		return fmt.Errorf("run.storage_path: %s is not writable; choose another path", at)
	case r.Name == "":
		return nil
	}
	path := filepath.Join(r.StoragePath, r.Name)
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		return fmt.Errorf("run.name: %s is a file; choose another name", path)
	}
	return record.Vacant(path)
}

// runDir is a run directory that this process created and can discard.
type runDir struct {
	*record.Dir
	created []string // directories that did not exist before, deepest first
}

// reserveBytes stay allocated during a run, so that its outcome fits on a full disk.
const reserveBytes = 64 << 10

// createRunDir creates the directory run.name, or the next one numbered after prefix.
func createRunDir(r config.Run, prefix string) (_ *runDir, err error) {
	path := filepath.Join(r.StoragePath, r.Name)
	d := &runDir{created: missingDirs(path)}
	defer func() {
		if err != nil {
			d.discard()
		}
	}()
	if r.Name == "" {
		if path, err = record.NextNumbered(r.StoragePath, prefix); err != nil {
			return nil, err
		}
		d.created = slices.Insert(d.created, 0, path)
	}
	if d.Dir, err = record.Create(path); err != nil {
		return nil, err
	}
	if err := record.WriteFileAtomic(d.reserveFile(), make([]byte, reserveBytes), 0o600); err != nil {
		return nil, err
	}
	return d, nil
}

func missingDirs(path string) (dirs []string) {
	for ; ; path = filepath.Dir(path) {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) || path == filepath.Dir(path) {
			return dirs
		}
		dirs = append(dirs, path)
	}
}

func (d *runDir) reserveFile() string { return filepath.Join(d.Path(), ".reserve") }
func (d *runDir) releaseReserve()     { os.Remove(d.reserveFile()) }

func (d *runDir) hasEvidence() bool {
	entries, _ := os.ReadDir(d.EvidenceDir())
	return len(entries) > 0
}

// discard removes what the run created. Directories that another run uses stay.
func (d *runDir) discard() {
	if d.Dir != nil {
		entries, _ := os.ReadDir(d.Path())
		for _, e := range entries {
			os.RemoveAll(filepath.Join(d.Path(), e.Name()))
		}
	}
	for _, dir := range d.created {
		unix.Rmdir(dir)
	}
}
