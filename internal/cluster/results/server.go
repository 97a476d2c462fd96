// Package results copies a run directory out of a cluster. [Serve] offers it over HTTP
// next to the files, and [Mirror.Fetch] copies it from there or from S3. A fetch streams, is
// verified, and continues after an interruption. The package knows neither Ray nor Kubernetes.
package results

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const (
	tokenHeader = "X-Gofsdp-Token" // Kubernetes' pod proxy removes Authorization
	// idleTimeout ends a server whose client has gone.
	idleTimeout = 5 * time.Minute
	// ReadyLine is the format of the line in which Serve announces its directory's name and its port.
	ReadyLine = "serving %q on port %d\n"
)

// File is a regular file of a run directory.
type File struct {
	Name string `json:"name"` // slash-separated, relative to the directory
	Size int64  `json:"size"`
}

// IsCheckpoint reports whether the file is part of a checkpoint.
func (f File) IsCheckpoint() bool { return strings.HasPrefix(f.Name, "checkpoint_") }

// IsExport reports whether the file is part of the model or the adapter.
func (f File) IsExport() bool {
	return strings.HasPrefix(f.Name, "model/") || strings.HasPrefix(f.Name, "adapter/")
}

// isResult excludes the run's secret, its lock, and files that are still being written.
func isResult(name string) bool {
	return fs.ValidPath(name) && !strings.Contains("/"+name, "/.") && name != "control.json" && name != "logs/launcher.lock"
}

// TokenDigest returns the form of a client's token that Serve takes. It is not a secret.
func TokenDigest(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }

// FindRun returns the directory of the run with this name below storage or, if there is
// none, that of the run that a Ray job started. The result need not exist.
func FindRun(storage, name, jobID string) string {
	named := filepath.Join(storage, name)
	if _, err := os.Stat(named); err == nil {
		return named
	}
	entries, _ := os.ReadDir(storage)
	for _, e := range entries {
		dir := filepath.Join(storage, e.Name())
		if run, err := record.At(dir).ReadRun(); err == nil && jobID != "" && JobID(run) == jobID {
			return dir
		}
	}
	return named
}

// FindWorkDir returns the directory below temp that a launcher of a run on S3 has left, because
// it still runs or could not upload it. Of several, it returns the one with the latest export,
// and then that of the Ray job. The result need not exist.
func FindWorkDir(temp, name, jobID string) string {
	best, bestStep := filepath.Join(temp, store.WorkDirPrefix, name), -1
	found, _ := fs.Glob(os.DirFS(temp), store.WorkDirPrefix+"*/*")
	for _, dir := range found {
		dir = filepath.Join(temp, dir)
		run, err := record.At(dir).ReadRun()
		if err != nil || filepath.Base(dir) != name && JobID(run) != jobID {
			continue
		}
		step := 0
		entries, _ := os.ReadDir(dir)
		if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return File{Name: e.Name() + "/"}.IsExport() }) {
			step = max(run.ExportedStep, 1)
		}
		if step > bestStep || step == bestStep && JobID(run) == jobID {
			best, bestStep = dir, step
		}
	}
	return best
}

// Serve offers dir, read-only, to the client that has the token. It listens on a free port
// of host, prints ReadyLine to out, and returns when ctx ends or the client is done or idle.
func Serve(ctx context.Context, host, dir, tokenDigest string, out io.Writer) error {
	s := &server{dir: dir}
	return ServeClient(ctx, host, filepath.Base(dir), tokenDigest, out, Routes{
		"GET /index": s.index, "GET /file": s.content, "GET /sha256": s.digest,
	})
}

type server struct {
	dir     string
	digests digestCache
}

// index lists the results. A directory that does not exist has none.
func (s *server) index(w http.ResponseWriter, _ *http.Request) error {
	files := []File{}
	err := fs.WalkDir(os.DirFS(s.dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && isResult(name) {
			var info fs.FileInfo
			if info, err = entry.Info(); err == nil {
				files = append(files, File{name, info.Size()})
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // a running job removed it
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(files)
}

// open returns the requested file and the size that the client has from the index. Only
// that many bytes count, because a running job appends to its logs.
func (s *server) open(r *http.Request) (*os.File, int64, error) {
	name := r.FormValue("name")
	size, err := strconv.ParseInt(r.FormValue("size"), 10, 64)
	if err != nil || !isResult(name) {
		return nil, 0, fmt.Errorf("%q is not a result", name)
	}
	f, err := os.OpenInRoot(s.dir, name)
	return f, size, err
}

func (s *server) startDigest(r *http.Request) (*digestTask, error) {
	f, size, err := s.open(r)
	if err != nil {
		return nil, err
	}
	return s.digests.start(f, size), nil
}

// content sends a file, and hashes a large one meanwhile: the client asks for its digest next.
func (s *server) content(w http.ResponseWriter, r *http.Request) error {
	f, size, err := s.open(r)
	if err != nil {
		return err
	}
	defer f.Close()
	if size >= minCachedSize {
		if _, err := s.startDigest(r); err != nil {
			return err
		}
	}
	http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(f, 0, size))
	return nil
}

// digest sends a file's SHA-256. While hashing advances, it sends spaces as a heartbeat, so
// that a slow disk does not look like a stalled connection.
func (s *server) digest(w http.ResponseWriter, r *http.Request) error {
	task, err := s.startDigest(r)
	if err != nil {
		return err
	}
	for reported := int64(0); ; {
		select {
		case <-r.Context().Done():
			return r.Context().Err()
		case <-task.done:
			if task.err == nil {
				io.WriteString(w, task.digest)
			}
			return task.err
		case <-time.After(time.Second):
			if hashed := task.hashed.Load(); hashed > reported {
				reported = hashed
				io.WriteString(w, " ")
				http.NewResponseController(w).Flush()
			}
		}
	}
}
