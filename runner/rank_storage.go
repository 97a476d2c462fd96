package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
)

// rankStorage is a rank's side of run.storage_path. The launcher's side is storage.
type rankStorage interface {
	// location returns the path or URI of a file in the run directory, as the user sees it.
	location(name ...string) string
	// shared reports whether this node writes to that location itself.
	shared() bool
	// checkAccess finds a node that cannot write before training, not at its first checkpoint.
	checkAccess(context.Context) error
	// checkSpace checks that the export fits, and decides which checkpoints are also kept.
	checkSpace(*train.Run) (retention, error)
	// writeCheckpointFile durably writes one file of an uncommitted checkpoint.
	writeCheckpointFile(step int, name string, fill func(io.Writer) error) error
	// export atomically writes one export. All ranks call it, and stream is collective.
	export(dir exportDir, stream exportStream) error
	// describe returns a phrase that says where the written exports are.
	describe([]exportDir) string
}

// exportStream writes files, on rank 0 only, as train.Exporter.WriteModel does.
type exportStream func(create func(name string) (io.WriteCloser, error)) error

func newRankStorage(r *rank) (s rankStorage) {
	lock, _ := os.Stat(filepath.Join(r.start.Dir, lockFile)) // without it, nothing is checked
	dir := sharedDir{r, lock}
	s = dir
	if remote, ok := r.session.(remoteSession); ok && !r.start.Shared {
		s = launcherDisk{dir, remote.Client}
	}
	if r.spec.URI != "" {
		return s3Bucket{r, s}
	}
	return s
}

// sharedDir is a run directory that this node mounts.
type sharedDir struct {
	*rank
	lock os.FileInfo // the launcher's lock file when the rank started
}

func (sharedDir) shared() bool                      { return true }
func (sharedDir) checkAccess(context.Context) error { return nil }

func (s sharedDir) location(name ...string) string {
	return store.Join(cmp.Or(s.spec.Dir, s.start.Dir), name...)
}

func (s sharedDir) checkOwner() error {
	if local, ok := s.session.(localSession); ok { // its launcher creates the directory after the rank has started
		return local.c.dir.checkOwner()
	}
	return checkDirOwner(s.start.Dir, s.lock)
}

func (s sharedDir) writeCheckpointFile(step int, name string, fill func(io.Writer) error) error {
	if err := s.checkOwner(); err != nil {
		return err
	}
	return storeFile(filepath.Join(s.start.Dir, checkpoint.StagingName(step, s.start.Attempt), name), fill)
}

func (s sharedDir) export(dir exportDir, stream exportStream) error {
	if s.start.Rank != 0 {
		return stream(nil)
	}
	if err := s.checkOwner(); err != nil {
		return err
	}
	path := filepath.Join(s.start.Dir, dir.name)
	return atomicfile.WriteNewDir("the "+dir.name, path, stream)
}

func (s sharedDir) describe(dirs []exportDir) string { return describeExports(dirs, s.location) }

// launcherDisk is a run directory that only the launcher has. Files are streamed to it.
type launcherDisk struct {
	sharedDir
	client *launcher.Client
}

func (launcherDisk) shared() bool { return false }

func (s launcherDisk) writeCheckpointFile(step int, name string, fill func(io.Writer) error) error {
	w, err := s.client.Upload(filepath.Join(checkpoint.StagingName(step, s.start.Attempt), name))
	if err != nil {
		return err
	}
	return cmp.Or(fill(w), w.Close())
}

func (s launcherDisk) export(dir exportDir, stream exportStream) error {
	staging := "." + dir.name + ".partial-upload" // record.Dir.Conclude removes such leftovers
	err := stream(func(name string) (io.WriteCloser, error) { return s.client.Upload(filepath.Join(staging, name)) })
	if err == nil && s.start.Rank == 0 {
		err = s.client.Commit(staging, dir.name)
	}
	return err
}

// s3Bucket is a run on S3. Checkpoints and a large model go there directly, and other exports through the launcher.
type s3Bucket struct {
	*rank
	rankStorage // the launcher's working directory, which takes the exports
}

func (s3Bucket) shared() bool                     { return true }
func (s s3Bucket) location(name ...string) string { return store.Join(s.spec.URI, name...) }

func (s s3Bucket) checkAccess(ctx context.Context) error {
	if !s.spec.Cluster || s.cfg.Run.Checkpoint.Every == "off" {
		return nil
	}
	return s.probe(ctx)
}

func (s s3Bucket) probe(ctx context.Context) error {
	probe := s.location(fmt.Sprint(lockFile, ".probe-", s.start.Node))
	if err := store.WriteFile(ctx, probe, nil); err != nil {
		return err
	}
	return store.Delete(ctx, probe)
}

// writeCheckpointFile never overwrites, so a rank that outlives its attempt cannot damage a checkpoint.
func (s s3Bucket) writeCheckpointFile(step int, name string, fill func(io.Writer) error) error {
	ctx := progress.With(s.session.Context(), s.watchdog.tick) // a stop request must not cancel it
	if err := store.CheckLease(ctx, s.location(lockFile), s.spec.LeaseID); err != nil {
		return err
	}
	return store.Upload(ctx, s.location(checkpoint.Name(step), name), store.IfAbsent, fill)
}

// describe leaves the result to the launcher.
func (s s3Bucket) describe([]exportDir) string {
	if s.route.direct {
		return "uploading the remaining results"
	}
	return "uploading the weights"
}

// Shards pass through a small window of the page cache. Allocating gigabytes of it can
// take longer than the I/O, and counts against a pod's memory.
const (
	cacheBlock  = 8 << 20
	cacheWindow = 8 * cacheBlock
)

// shardWriter keeps the disk busy from the first block on. The caller still syncs the file.
type shardWriter struct {
	file             *os.File
	written, started int64
}

func (w *shardWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	for w.written += int64(n); err == nil && w.started+cacheBlock <= w.written; w.started += cacheBlock {
		err = writeBack(w.file, w.started, cacheBlock, false)
		if old := w.started - cacheWindow; err == nil && old >= 0 {
			err = writeBack(w.file, old, cacheBlock, true)
			dropCache(w.file, old, cacheBlock)
		}
	}
	return n, err
}

// openShards reads a checkpoint in a directory. Its files stay open, which preserves the
// kernel's readahead. keepCache is for ranges that other ranks read too.
func openShards(dir string, keepCache bool) (readAt checkpoint.ReadAt, done func()) {
	files := map[string]*os.File{}
	readAt = func(name string, offset int64, dst []byte) (err error) {
		if files[name] == nil {
			if files[name], err = os.Open(filepath.Join(dir, name)); err != nil {
				return err
			}
		}
		n, err := files[name].ReadAt(dst, offset)
		if start := offset / cacheBlock * cacheBlock; !keepCache && offset+int64(n) >= start+cacheBlock {
			dropCache(files[name], start, cacheBlock)
		}
		return err
	}
	return readAt, func() {
		for _, f := range files {
			f.Close()
		}
	}
}

func storeFile(path string, fill func(io.Writer) error) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	return atomicfile.WriteFunc(path, 0o666, func(f *os.File) error { return fill(&shardWriter{file: f}) })
}

// retention is which checkpoints a run keeps.
type retention int

const (
	keepNone       retention = iota // it saves none
	keepNewest                      // the disk has no space for more
	keepConfigured                  // as run.checkpoint says
)

func (s sharedDir) checkSpace(run *train.Run) (_ retention, err error) {
	free, reserved := s.spec.FreeBytes, s.spec.ReservedBytes
	if !s.spec.Cluster {
		reserved = evictionReserve(s.cfg.Run.StoragePath)
		if free, err = record.FreeSpace(s.cfg.Run.StoragePath); err != nil {
			return keepNone, err
		}
	}
	checkpoint := checkpointBytes(run)
	d := diskBudget{free: free + s.spec.Resume.OwnBytes, reserved: reserved, checkpoint: checkpoint}
	s.skipMergeUnlessFree(run, d.free-reserved-int64(checkpointSlots(s.cfg.Run))*checkpoint)
	need := train.NewExporter(run).DiskBytes()
	if !s.spec.Cluster {
		if err := record.CheckSpace(s.cfg.Run.StoragePath, need); err != nil {
			return keepNone, err
		}
	} else if need > free {
		return keepNone, exit.WithCause(fmt.Errorf("run.storage_path: the exported model needs %s, but %s on %s has %s free; free some space or choose another path",
			text.Bytes(need), s.cfg.Run.StoragePath, s.spec.Launcher, text.Bytes(free)), exit.CauseDiskFull)
	}
	d.exports = need
	if s.spec.Resume.OwnBytes == 0 { // an interrupted run's export stays until the final one
		if run.Plan.Adapter != nil {
			need = 4 * run.TrainableParams() // it is not merged
		}
		d.exports += need
	}
	keep, problem := d.fit(s.cfg.Run)
	switch {
	case problem == "" || s.cfg.Run.Checkpoint.Every == "off":
	case s.cfg.Run.Checkpoint.Every != "auto":
		return keepNone, exit.WithCause(errors.New("run.checkpoint.every: "+text.InlineRemedies(problem)), exit.CauseDiskFull)
	case keep == keepNewest:
		s.printf("warning: keeping only the newest checkpoint: %s\n", problem)
	default:
		s.printf("warning: checkpoints are off: %s\n", problem)
	}
	return keep, nil
}

// skipMergeUnlessFree keeps a LoRA run from exporting a merged model for which free is too little.
func (r *rank) skipMergeUnlessFree(run *train.Run, free int64) {
	if lora, need := &run.Work.Train.LoRA, train.NewExporter(run).DiskBytes(); run.Plan.Adapter != nil && lora.Merge && need > free {
		lora.Merge = false
		r.printf("warning: only the adapter will be exported: with the merged model, the results need %s, and %s is free for them; merge later with gofsdp checkpoint export\n",
			text.Bytes(need), text.Bytes(max(free, 0)))
	}
}

// checkpointSlots returns the number of checkpoints that may exist at once.
func checkpointSlots(run config.Run) int {
	c := run.Checkpoint
	if c.Every == "off" {
		return 0
	}
	count := max(c.NumToKeep, 1) + 1 // the oldest is deleted only after the next is durable
	if c.ScoreAttribute != "none" {
		count++
	}
	return count
}

// diskBudget has the sizes, in bytes, that decide which checkpoints fit.
type diskBudget struct {
	free       int64 // including the run's existing checkpoints
	reserved   int64 // see evictionReserve
	checkpoint int64
	exports    int64
}

// fit returns the retention that fits and, if that is not the configured one, the reason.
// Only every: auto leaves the reserve free, because an explicit interval would fail instead.
func (d diskBudget) fit(run config.Run) (_ retention, problem string) {
	c := run.Checkpoint
	count := checkpointSlots(run)
	need := int64(count)*d.checkpoint + d.exports
	free := d.free
	note := ""
	if c.Every == "auto" && d.reserved > 0 {
		free, note = max(free-d.reserved, 0), " (less the 10% below which Kubernetes evicts pods)"
	}
	if need <= free {
		return keepConfigured, ""
	}
	remedies := []string{"free some space"}
	keepOne := run
	keepOne.Checkpoint.NumToKeep = 1
	if int64(checkpointSlots(keepOne))*d.checkpoint+d.exports <= free {
		remedies = append(remedies, "lower run.checkpoint.num_to_keep")
	}
	problem = fmt.Sprintf("%d checkpoints of %s and the model need %s, but %s has %s free%s%s",
		count, text.Bytes(d.checkpoint), text.Bytes(need), run.StoragePath, text.Bytes(free), note, text.Remedies(remedies...))
	if 2*d.checkpoint+d.exports <= free {
		return keepNewest, problem
	}
	return keepNone, problem
}
