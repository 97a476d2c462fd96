package rayjob

import (
	"context"
	"errors"
	"strings"

	"github.com/gofsdp/gofsdp/internal/cluster/results"
	"github.com/gofsdp/gofsdp/internal/record"
)

// errUploaded means that a launcher which was waiting for S3 has nothing left on the head.
var errUploaded = errors.New("the launcher has uploaded the results meanwhile")

// source is where a job's files really are.
type source struct {
	results.Source
	results.Listing
	unstored bool // of a run on S3, but on the head
	close    func()
}

// needsHead reports whether the job may have results that are not on S3.
func (s *session) needsHead(state observation) bool {
	return !s.job.location().onS3() || state.held || state.ended && !state.succeeded
}

// openSource finds the job's files. The caller closes the result, also after an error.
func (s *session) openSource(ctx context.Context, o FetchOptions, state observation) (src source, err error) {
	src.close = func() {}
	l := s.job.location()
	if s.needsHead(state) && !s.skipHead {
		var server results.Remote
		server, src.close, err = s.serve(ctx, o.Binary)
		src.Source = server
		if err == nil {
			src.Listing, err = results.Inspect(ctx, server)
		}
		switch {
		case !l.onS3() || err != nil && !errors.Is(err, errNoCluster):
			return src, err
		case src.Run != nil && s.job.launched(src.Run) && (state.ended || hasEnded(src.Run)):
			src.Source, src.unstored = &results.Overlay{WorkDir: server, S3: results.S3(l.path()), NeedsS3: o.Checkpoints}, true
			return src, nil
		case state.held:
			return src, errUploaded
		}
	}
	src.Source = results.S3(s.job.location().path())
	src.Listing, err = results.Inspect(ctx, src.Source)
	return src, err
}

func hasEnded(run *record.Run) bool {
	_, ended := run.Ended.Get()
	return ended
}

// serve starts the results server on the job's head or, for a claim whose cluster is gone, on a reader.
func (s *session) serve(ctx context.Context, binary string) (_ results.Remote, stop func(), _ error) {
	l, id := s.job.location(), s.job.rayJobID()
	stop = func() {}
	server, name, err := s.startServer(ctx, l, id, binary)
	if errors.Is(err, errNoCluster) && l.claim != "" && !s.deleted {
		var r reader
		r, err = s.startReader(ctx, &manifest{job: s.job})
		stop = func() { _ = r.close(ctx) } // it is also deleted with the job
		if err == nil {
			server, name, err = r.startServer(ctx, l, id, binary)
		}
	} else if err == nil {
		stop = func() { server.Close(ctx) }
	}
	if err == nil && name != l.name && !l.named { // a retry needs it to resume
		err = s.patch(ctx, map[string]string{directoryAnnotation: name}, nil)
	}
	return server, stop, err
}

// launched reports whether this RayJob wrote a run's record. Shared storage may hold a run of
// the same name from before the RayJob, or from after it.
func (j *job) launched(run *record.Run) bool {
	id, last := results.JobID(run), run.Started
	if n := len(run.Attempts); n > 0 {
		last = run.Attempts[n-1].Began
	}
	if id == j.rayJobID() || j.ownsCluster() && !j.location().durable() || run.Started.IsZero() {
		return true
	}
	// A retry has another ID, and leaves the record as it was if it fails before training.
	later := j.settled() && j.Status.EndTime != nil && last.After(j.Status.EndTime.Time)
	related := id == "" || id == j.Spec.JobId || strings.HasPrefix(id, j.Name+"-")
	return related && !last.Before(j.CreationTimestamp.Time) && !later
}
