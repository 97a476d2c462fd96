package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/record"
)

// openStorage checks run.storage_path and takes over an unfinished run of the same name.
// stop is called if another launcher later takes the run from this one.
func (c *coordinator) openStorage(ctx context.Context, stop context.CancelCauseFunc) error {
	if !store.IsURI(c.spec.Config.Run.StoragePath) {
		return c.reopen()
	}
	uri, lease, err := c.lockS3(ctx, func() { stop(store.ErrLeaseLost) })
	if store.IsRequestError(err) {
		return fmt.Errorf("run.storage_path: %w", err)
	} else if err != nil {
		return err
	}
	temp, err := os.MkdirTemp("", "gofsdp-run-")
	if err != nil {
		lease.Release()
		return fmt.Errorf("a run on S3 needs a local working directory: %w; set TMPDIR", err)
	}
	s := &s3Run{uri: uri, dir: filepath.Join(temp, path.Base(uri)), lease: lease, wake: make(chan struct{}, 1)}
	s.records = store.Mirror{Dir: s.dir, URI: uri, Lease: lease, Exclude: notRecord, Marker: runFile, Replaced: replacedRecord}
	c.s3, c.spec.URI, c.spec.LeaseID = s, uri, lease.ID()
	if c.spec.FreeBytes, err = record.FreeSpace(temp); err == nil {
		err = s.records.Download(ctx)
	}
	if err == nil {
		err = c.relocate(c.reopen())
	}
	if err != nil {
		lease.Release()
		os.RemoveAll(temp)
		return err
	}
	s.isNew, s.storedStep = c.previous == nil, c.rec.ExportedStep
	s.syncInBackground(c.warnf)
	return nil
}

// localRun returns the run's settings with the place of its directory on this machine.
func (c *coordinator) localRun() config.Run {
	r := c.spec.Config.Run
	if c.s3 != nil {
		r.StoragePath, r.Name = filepath.Split(c.s3.dir)
	}
	return r
}

// relocate makes err name the files on S3 instead of their working copies.
func (c *coordinator) relocate(err error) error {
	if c.s3 == nil || err == nil || !strings.Contains(err.Error(), c.s3.dir) {
		return err
	}
	var all []error
	for _, message := range messages(err, nil) {
		all = append(all, errors.New(strings.ReplaceAll(message, c.s3.dir, c.s3.uri)))
	}
	return errors.Join(all...)
}

// lockS3 takes the lease of run.name, or of the next numbered run.
func (c *coordinator) lockS3(ctx context.Context, onLost func()) (uri string, lease *store.Lease, err error) {
	r := c.spec.Config.Run
	o := store.LeaseOptions{TTL: 2 * cmp.Or(r.Processes.HeartbeatTimeout, r.Processes.Deadline), OnLost: onLost}
	if r.Name == "" {
		return lockNumbered(ctx, r.StoragePath, cmp.Or(c.options.Name, "run"), o)
	}
	uri = store.Join(r.StoragePath, r.Name)
	if err := checkAvailable(ctx, uri); err != nil {
		return "", nil, err
	}
	o.OnWait = func(holder string, left time.Duration) {
		fmt.Fprintf(c.options.Stdout, "%s is locked by %s; waiting up to %v for its lease to expire\n", uri, holder, left.Round(time.Second))
	}
	if lease, err = store.Acquire(ctx, store.Join(uri, lockFile), o); errors.Is(err, store.ErrLeaseHeld) {
		err = fmt.Errorf("run directory %s: %w", uri, errLocked)
	}
	return uri, lease, err
}

// checkAvailable rejects a finished run and foreign files, before even a lock is written there.
func checkAvailable(ctx context.Context, uri string) error {
	objects, err := store.List(ctx, uri)
	if !slices.ContainsFunc(objects, func(o store.Object) bool { return !strings.HasPrefix(o.Name, lockFile) }) {
		return err
	}
	content, err := store.ReadFile(ctx, store.Join(uri, runFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var rec record.Run
	if json.Unmarshal(content, &rec) != nil || !rec.Resumable {
		return withOutcome(fmt.Errorf("run directory %s: it exists and is not empty: choose another name (only an unfinished run can be resumed), or remove it", uri), &rec)
	}
	return nil
}

// lockNumbered is record.NextNumbered for S3.
func lockNumbered(ctx context.Context, parent, prefix string, o store.LeaseOptions) (string, *store.Lease, error) {
	files, err := store.FS(ctx, parent)
	if err != nil {
		return "", nil, err
	}
	entries, err := fs.ReadDir(files, ".")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", nil, err
	}
	next := 1
	for _, e := range entries {
		digits, ok := strings.CutPrefix(e.Name(), prefix+"-")
		if n, err := strconv.Atoi(digits); ok && err == nil {
			next = max(next, n+1)
		}
	}
	for ; ; next++ {
		uri := store.Join(parent, fmt.Sprintf("%s-%04d", prefix, next))
		if lease, err := store.Acquire(ctx, store.Join(uri, lockFile), o); !errors.Is(err, store.ErrLeaseHeld) {
			return uri, lease, err
		}
	}
}
