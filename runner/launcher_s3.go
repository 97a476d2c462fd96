package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// s3Run is a run on S3. The launcher works in a temporary run directory and mirrors it,
// including the exports. Checkpoints and a large model bypass that directory.
type s3Run struct {
	uri, dir string
	run      config.Run
	out      io.Writer
	warnf    warner
	lease    *store.Lease
	isNew    bool // not a resumed run
	disk     diskLifetime
	wake     chan struct{}
	stopSync func()

	mu            sync.Mutex // held during a sync
	records       store.Mirror
	isEnding      bool                 // no upload is postponed any more
	hasRecord     bool                 // a sync has written run.json
	uncommitted   *checkpoint.Manifest // the last checkpoint, if its commit failed
	exportPending bool                 // the local model awaits upload
	hasReplies    bool                 // or a score, which finalSync protects like a model
	modelBypassed bool                 // rank 0 has uploaded the last model
	exportStep    int
	storedStep    int         // of the model on S3; 0 if unknown
	vacated       []exportDir // no longer hold storedStep's export
	uploaded      []exportDir // by the last upload
	staleCards    []exportDir // whose local model card is newer than that on S3
}

// testHookOpenS3 lets a test shrink the launcher's disk.
var testHookOpenS3 = func(*spec) {}

// openS3 locks the run, downloads its records, and tells the ranks in job where it is.
func openS3(ctx context.Context, job *spec, o Options, warnf warner, stop context.CancelCauseFunc) (storage, error) {
	store.SetEncryption(store.Join(job.Config.Run.StoragePath, job.Config.Run.Name), job.Config.Run.S3Encryption) // for the lock
	uri, lease, err := lockS3(ctx, job.Config.Run, o, func() { stop(store.ErrLeaseLost) })
	if store.IsRequestError(err) {
		return nil, fmt.Errorf("run.storage_path: %w", err)
	} else if err != nil {
		return nil, err
	}
	store.SetEncryption(uri, job.Config.Run.S3Encryption)
	temp, err := os.MkdirTemp("", store.WorkDirPrefix)
	if err != nil {
		lease.Release()
		return nil, fmt.Errorf("a run on S3 needs a local working directory: %w; set TMPDIR", err)
	}
	s := &s3Run{
		uri: uri, dir: filepath.Join(temp, path.Base(uri)), run: job.Config.Run, out: o.Stdout,
		warnf: warnf, lease: lease, disk: diskLifetimeOf(o), wake: make(chan struct{}, 1),
	}
	s.run.StoragePath, s.run.Name = filepath.Split(s.dir)
	s.records = store.Mirror{Dir: s.dir, URI: uri, Lease: lease, Exclude: notRecord, Marker: runFile, Replaced: replacedRecord}
	s.records.Postpone = s.postponeReplies
	job.MaxRelayedBytes = hardware.ExampleHeadRoom
	job.URI, job.LeaseID = uri, lease.ID()
	if job.FreeBytes, err = record.FreeSpace(temp); err == nil {
		err = s.records.Download(ctx)
	}
	if err != nil {
		lease.Release()
		os.RemoveAll(temp)
		return nil, err
	}
	if rec, err := record.At(s.dir).ReadRun(); err == nil {
		s.storedStep = rec.ExportedStep
	}
	s.isNew = !hfcache.Exists(s.dir)
	testHookOpenS3(job)
	s.syncInBackground()
	return s, nil
}

func (s *s3Run) local() config.Run            { return s.run }
func (s *s3Run) locate(message string) string { return strings.ReplaceAll(message, s.dir, s.uri) }

// lockS3 takes the lease of run.name, or of the next numbered run.
func lockS3(ctx context.Context, r config.Run, options Options, onLost func()) (uri string, lease *store.Lease, err error) {
	o := store.LeaseOptions{TTL: 2 * cmp.Or(r.Processes.HeartbeatTimeout, r.Processes.Deadline), OnLost: onLost}
	if r.Name == "" {
		return lockNumbered(ctx, r.StoragePath, cmp.Or(options.Name, "run"), o)
	}
	uri = store.Join(r.StoragePath, r.Name)
	if err := checkAvailable(ctx, uri); err != nil {
		return "", nil, err
	}
	o.OnWait = func(holder string, left time.Duration) {
		fmt.Fprintf(options.Stdout, "%s is locked by %s; waiting up to %v for its lease to expire\n", uri, holder, left.Round(time.Second))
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
		return withOutcome(ctx, uri, fmt.Errorf("run directory %s: it exists and is not empty: choose another name (only an unfinished run can be resumed), or remove it", uri), &rec)
	}
	return nil
}

// lockNumbered is record.NextNumbered for S3.
func lockNumbered(ctx context.Context, parent, prefix string, o store.LeaseOptions) (string, *store.Lease, error) {
	entries, err := store.ReadDir(ctx, parent)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", nil, err
	}
	next := 1
	for _, e := range entries {
		digits, ok := strings.CutPrefix(e.Name, prefix+"-")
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

// close uploads what finish has written, releases the lease, and returns the
// run's final result. The working directory stays if the upload fails.
func (s *s3Run) close(ctx context.Context, result Result, runErr error) (Result, error) {
	defer s.lease.Release()
	if errors.Is(runErr, errLauncherBlocked) {
		go s.stopSync() // it may be blocked too
		return result, runErr
	}
	s.stopSync()
	if result.Dir == "" {
		s.undo(context.WithoutCancel(ctx))
		os.RemoveAll(filepath.Dir(s.dir))
		return result, runErr
	}
	s.staleCards = addResultsToCards(result, s.warnf)
	if s.modelBypassed {
		_ = os.Rename(filepath.Join(s.dir, modelDir.name), s.cardDir(modelDir)) // ending may not have got it
	}
	s.hasReplies = slices.ContainsFunc([]string{inference.RepliesFile, inference.TextFile, inference.ScoreFile}, hfcache.In(s.dir))
	err := s.finalSync(ctx)
	result.SharedStorage = err == nil
	switch {
	case errors.Is(err, store.ErrLeaseLost):
		return result, fmt.Errorf("this launcher lost its lock on %s, probably to another launcher, and stopped; its own files are in %s", s.uri, s.dir)
	case err != nil:
		return result, errors.Join(fmt.Errorf("the results were not uploaded: %w; they are in %s: copy its contents to %s", err, s.dir, s.uri), runErr)
	case s.exportStep > 0:
		fmt.Fprintln(s.out, describeExports(s.uploaded, func(name ...string) string { return store.Join(s.uri, name...) }))
	}
	os.RemoveAll(filepath.Dir(s.dir))
	result.Dir = s.uri
	return result, runErr
}

// undo reverts, on a best-effort basis, the uploads of a run that ended before training.
func (s *s3Run) undo(ctx context.Context) {
	if !s.isNew {
		_ = s.sync(ctx) // finish has restored run.json
		return
	}
	objects, err := store.List(ctx, s.uri)
	if err != nil || s.lease.Renew(ctx) != nil {
		return
	}
	for _, o := range objects {
		if !notRecord(o.Name) {
			_ = store.Delete(ctx, o.URI)
		}
	}
}

// diskLifetime says whether the working directory outlives a launcher that fails.
type diskLifetime int

const (
	diskMayGo diskLifetime = iota
	diskGoes               // KubeRay may delete the head pod as soon as the job ends
	diskStays              // the RayJob keeps its head, and releases its GPUs when the job ends
)

func diskLifetimeOf(o Options) diskLifetime {
	switch {
	case o.Ray == nil || os.Getenv("KUBERNETES_SERVICE_HOST") == "":
		return diskMayGo
	case os.Getenv(provenance.HeadKeptVariable) != "":
		return diskStays
	}
	return diskGoes
}

// finalSync retries for the stall timeout. While the model exists only on this machine, it
// then continues until ctx is canceled: after any error if the disk goes with the job, and
// through an outage if it may.
func (s *s3Run) finalSync(ctx context.Context) error {
	uninterrupted := context.WithoutCancel(ctx)
	timeout := cmp.Or(s.run.Processes.StallTimeout, finalSyncTimeout)
	announce := sync.OnceFunc(func() {
		what := "model"
		if s.hasReplies {
			what = "output"
		}
		fmt.Fprintf(s.out, text.HeldPrefix+"the %s exists only in %s, so the job runs until S3 accepts it; get it with gofsdp deploy fetch before you stop the job, which would lose it\n", what, s.dir)
	})
	return s.warnf.retry(uninterrupted, timeout, "the results are in "+s.dir+text.UploadPending,
		func() error { return s.sync(uninterrupted) },
		func(err error, timedOut bool) bool {
			onlyCopy := (s.exportPending && (!s.modelBypassed || len(exportsIn(s.dir)) > 0) || s.hasReplies) && ctx.Err() == nil
			switch {
			case !timedOut && (store.IsRequestError(err) || errors.Is(err, store.ErrConflict)):
				return true
			case onlyCopy && s.disk == diskGoes && !errors.Is(err, store.ErrLeaseLost):
				announce()
				return true
			}
			return onlyCopy && s.disk == diskMayGo && store.IsOutage(err)
		})
}
