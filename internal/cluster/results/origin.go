package results

import (
	"context"
	"encoding/json"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const runFile = "run.json"

// An Origin identifies what a mirror is a copy of.
type Origin struct {
	Location string      // of the run directory; another run may have been there before
	Job      string      // the Ray job
	Run      *record.Run // the record that is there now; nil if there is none or it is unknown
}

// accepts reports whether fetching into dir would overwrite nothing but an earlier copy of the same run.
func (o Origin) accepts(dir string) bool {
	if _, err := os.Lstat(dir); err != nil {
		return true // creating it reports any other error
	}
	entries, err := os.ReadDir(dir)
	mirrored, _ := os.ReadFile(filepath.Join(dir, originFile))
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == originFile })
	switch {
	case err != nil:
		return false
	case len(entries) == 0 && len(mirrored) == 0: // a client may have died before it wrote the origin
		return true
	case string(mirrored) != o.Location:
		return false
	case !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != stagingDir && e.Name() != "logs" }):
		return true
	}
	local, err := record.At(dir).ReadRun()
	if err != nil { // a fetch may have died while it moved its files
		local, err = record.At(filepath.Join(dir, stagingDir)).ReadRun()
	}
	if err != nil {
		return false
	}
	if o.Run == nil {
		return JobID(local) == o.Job
	}
	return continues(o.Run, local)
}

// continues reports whether run is the run of earlier, at the same point or a later one.
// A finished run has no later point: resuming its stale copy on S3 gives another model.
func continues(run, earlier *record.Run) bool {
	switch {
	case !run.Started.Equal(earlier.Started):
		return false
	case earlier.Resumable:
		return len(run.Attempts) >= len(earlier.Attempts) && run.ExportedStep >= earlier.ExportedStep
	}
	return !run.Resumable && JobID(run) == JobID(earlier)
}

// JobID returns the Ray job that last launched a run, or "".
func JobID(run *record.Run) string {
	deployment, _ := run.Deployment.Get()
	ray, _ := deployment.Ray.Get()
	return ray.JobID
}

// A Listing describes a source.
type Listing struct {
	Files []File
	// Run is its run.json, or nil if it has none. A damaged one is an empty record, so that
	// it does not block the fetch of a model.
	Run *record.Run
}

// Inspect lists a source and reads its record.
func Inspect(ctx context.Context, source Source) (Listing, error) {
	temp, err := os.MkdirTemp("", "gofsdp-fetch-")
	if err != nil {
		return Listing{}, err
	}
	defer os.RemoveAll(temp)
	path := filepath.Join(temp, runFile)
	for attempt := 1; ; attempt++ { // a running job may replace the record after the listing
		files, err := source.list(ctx)
		i := slices.IndexFunc(files, func(f File) bool { return f.Name == runFile })
		if err == nil && i < 0 {
			return Listing{Files: files}, nil
		} else if err == nil {
			os.Remove(path)
			err = source.download(ctx, files[i], "", path, &meter{out: io.Discard})
		}
		run := new(record.Run)
		switch content, _ := os.ReadFile(path); {
		case err == nil && json.Unmarshal(content, run) == nil:
			return Listing{files, run}, nil
		case err == nil && attempt == maxFailures:
			return Listing{files, new(record.Run)}, nil
		case attempt == maxFailures || store.IsRequestError(err): // the SDK has retried
			return Listing{}, err
		}
	}
}
