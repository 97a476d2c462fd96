package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

// Names in a run directory.
const (
	runFile  = "run.json"
	lockFile = store.RunLockFile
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

// runDir is a run directory that this launcher owns.
type runDir struct {
	*record.Dir
	created []string // directories that did not exist before, deepest first
	lock    *os.File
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
	_ = d.acquire() // where locks are unsupported, nobody can reopen the run either
	if err := d.reserve(); err != nil {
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
		d.release()
		entries, _ := os.ReadDir(d.Path())
		for _, e := range entries {
			if !record.IsUserLog(e.Name()) {
				os.RemoveAll(filepath.Join(d.Path(), e.Name()))
			}
		}
	}
	for _, dir := range d.created {
		unix.Rmdir(dir)
	}
}

var errLocked = errors.New("another launcher is running it; stop that one or choose another run.name")

// acquire takes the run's lock, which the kernel releases if the launcher dies.
func (d *runDir) acquire() (err error) {
	os.Mkdir(d.LogsDir(), 0o777) // the user may have deleted the logs
	if d.lock, err = os.OpenFile(filepath.Join(d.Path(), lockFile), os.O_RDWR|os.O_CREATE, 0o666); err == nil {
		err = unix.Flock(int(d.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}
	if err == nil {
		return nil
	}
	d.release()
	if errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("run directory %s: %w", d.Path(), errLocked)
	}
	return fmt.Errorf("run directory %s: cannot lock it: %w; continue under another run.name with --resume %[1]s", d.Path(), err)
}

func (d *runDir) release() { d.lock.Close() }

// checkOwner is checkDirOwner for this launcher. d may be nil.
func (d *runDir) checkOwner() error {
	if d == nil {
		return nil
	}
	held, _ := d.lock.Stat()
	return checkDirOwner(d.Path(), held)
}

// checkDirOwner returns an error if dir was removed, and another run now has its name. held is the run's lock file, or nil.
// The launcher keeps that file open, so no new one can have its inode.
func checkDirOwner(dir string, held os.FileInfo) error {
	current, err := os.Stat(filepath.Join(dir, lockFile))
	if held == nil || err != nil || os.SameFile(held, current) {
		return nil
	}
	err = fmt.Errorf("another run has replaced the directory %s, so this one stopped without saving", dir)
	return exit.WithCause(err, exit.CauseLockLost)
}

// archive moves an ended attempt's diagnostics to logs/attempt-N, where they cannot pass
// for the next attempt's, and removes its partial files.
func (d *runDir) archive(attempt int) (err error) {
	files, to := os.DirFS(d.Path()), filepath.Join(d.LogsDir(), fmt.Sprint("attempt-", attempt))
	for _, pattern := range []string{"logs/flight-*", "evidence/*"} {
		names, _ := fs.Glob(files, pattern)
		for _, name := range names {
			err = cmp.Or(err, os.MkdirAll(to, 0o777), os.Rename(filepath.Join(d.Path(), name), filepath.Join(to, filepath.Base(name))))
		}
	}
	partial, _ := fs.Glob(files, ".*.partial-*")
	for _, name := range partial {
		os.RemoveAll(filepath.Join(d.Path(), name)) // a lost node may still be writing there
	}
	return cmp.Or(err, d.reserve())
}

func (d *runDir) reserve() error {
	return record.WriteFileAtomic(d.reserveFile(), make([]byte, reserveBytes), 0o600)
}

func (d *runDir) setExportAside(step int) (err error) {
	for _, x := range exportDirs {
		err = cmp.Or(err, setAside(filepath.Join(d.Path(), x.name), filepath.Join(d.Path(), x.earlier(step))))
	}
	return err
}

// removeExportsUpTo removes the earlier exports that one of this step supersedes.
func (d *runDir) removeExportsUpTo(step int) {
	entries, _ := os.ReadDir(d.Path())
	for _, e := range entries {
		if supersededExport(e.Name(), step) {
			os.RemoveAll(filepath.Join(d.Path(), e.Name()))
		}
	}
}

// setAside renames path, if it exists, replacing the target.
func setAside(path, to string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return cmp.Or(os.RemoveAll(to), os.Rename(path, to))
}

// reopen takes over the directory of an unfinished run with the same name, if there is one.
func (c *coordinator) reopen(ctx context.Context) error {
	r := c.storage.local()
	dir := &runDir{Dir: record.At(filepath.Join(r.StoragePath, r.Name))}
	rec, err := dir.ReadRun()
	if r.Name != "" && err == nil && rec.Resumable {
		if err := dir.acquire(); err != nil {
			return err
		}
		rec, err = dir.ReadRun() // its launcher may have finished since
	}
	if r.Name == "" || err != nil || !rec.Resumable {
		dir.release()
		return withOutcome(ctx, dir.Path(), checkStorage(r), rec)
	}
	if repeatsFailure(rec) {
		dir.release()
		return withOutcome(ctx, dir.Path(), fmt.Errorf("run directory %s: the same manifest would fail again: change the config and render it again, or remove %s from it to resume anyway",
			dir.Path(), provenance.ManifestVariable), rec)
	}
	c.dir, c.previous = dir, rec
	fresh := *c.rec
	*c.rec = *rec
	c.rec.Attempts = slices.Clone(rec.Attempts)
	// Closes an attempt left running.
	c.rec.End(outcomeOf(exit.Lost, exit.New(exit.Lost, exit.CauseLauncherLost, "the launcher was lost"), nil))
	c.rec.Gofsdp = fresh.Gofsdp
	c.rec.Command = fresh.Command
	c.rec.Host = fresh.Host
	c.rec.Ended = fresh.Ended
	c.rec.Outcome = fresh.Outcome
	return nil
}

// repeatsFailure reports whether this launcher's RayJob manifest has already failed in training
// with an error that is not retried. KubeRay resubmits a job whatever its exit code.
//
// Failures before step 1 are checked again instead: their cause, such as a missing file or
// an S3 outage, can go away without a change to the manifest.
func repeatsFailure(rec *record.Run) bool {
	return sameManifest(rec) && rec.Outcome.ExitCode == record.Known(exit.Failure) && rec.Outcome.Cause != exit.CauseS3Unavailable &&
		len(rec.Attempts) > 0 && reached(rec.Attempts[len(rec.Attempts)-1], "train")
}

// sameManifest reports whether this launcher is a resubmission of the RayJob that wrote rec.
func sameManifest(rec *record.Run) bool {
	deployment, _ := rec.Deployment.Get()
	digest, rendered := provenance.ManifestDigest().Get()
	return rendered && deployment.ManifestDigest == record.Known(digest)
}

// withOutcome adds the recorded outcome of the run in dir to the error that rejects it. err and rec may be nil.
func withOutcome(ctx context.Context, dir string, err error, rec *record.Run) error {
	if err == nil || rec == nil {
		return err
	}
	ended := map[record.State]string{
		record.Succeeded:   "succeeded (to train it for longer, pass it to --resume under another run.name)",
		record.Failed:      "failed: " + rec.Outcome.Reason,
		record.Interrupted: "was interrupted",
	}
	if saved, listErr := checkpoint.List(ctx, dir); listErr == nil && len(saved) == 0 {
		ended[record.Succeeded] = "succeeded (it has no checkpoint; to train it further, set model to its export under another run.name)"
	}
	if how, ok := ended[rec.Outcome.State]; ok {
		return fmt.Errorf("%w; the previous launch of this run %s", err, how)
	}
	return err
}

// checkReopened rejects a resume that would lose the run's results, before any rank starts.
func (c *coordinator) checkReopened(ctx context.Context, hasCheckpoint bool) error {
	if err := c.checkSameKind(); err != nil {
		return err
	}
	if hasCheckpoint {
		return train.CheckMetrics(c.dir.Dir)
	}
	for _, x := range exportDirs {
		if _, err := store.ReadFile(ctx, c.location(x.name, x.marker)); err == nil {
			return fmt.Errorf("run.name: %s has a model but no checkpoint to resume from; choose another name, and set model to %s to train it further", c.dir.Path(), filepath.Join(c.dir.Path(), x.name))
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if !mayHaveTrained(c.previous) {
		return nil // the user may be correcting the setting that made it fail
	}
	var was config.Config
	config.Bind(&was).LoadFile(c.dir.ConfigFile())
	return c.spec.compareSettings(trainingSettings(was), c.dir.ConfigFile())
}
