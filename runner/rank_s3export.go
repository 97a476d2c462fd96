package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

const (
	// heldStallTimeouts is how many stall timeouts the ranks keep a model that S3 does not accept.
	heldStallTimeouts = 6
	// defaultStallTimeout replaces one of 0 in that bound.
	defaultStallTimeout = 10 * time.Minute
)

// modelRoute is how the model of a run on S3 gets there. Only rank 0 knows it.
type modelRoute struct {
	direct   bool // rank 0 uploads it; otherwise the launcher does, from its disk
	room     bool // that disk can take it
	tight    bool // it can, if only by using the eviction reserve
	optional bool // it is a merge, which can be repeated from the adapter
	uploaded bool // by rank 0
}

// routeFor returns the route of exports of this size. The launcher's disk is preferred, because it outlasts an outage without GPUs.
func (s *spec) routeFor(bytes int64) modelRoute {
	room := bytes <= s.FreeBytes-s.ReservedBytes
	return modelRoute{direct: !room || bytes > s.MaxRelayedBytes, room: room, tight: bytes <= s.FreeBytes}
}

func (s s3Bucket) checkSpace(run *train.Run) (retention, error) {
	s.route = s.spec.routeFor(train.NewExporter(run).DiskBytes())
	s.route.optional = run.Plan.Adapter != nil
	var accessErr error
	if s.route.direct && s.cfg.Run.Checkpoint.Every == "off" { // the workers may then lack credentials
		accessErr = s.probe(s.session.Context())
		s.route.direct = accessErr == nil
	}
	var need int64 // on the launcher's disk
	if !s.route.direct {
		s.skipMergeUnlessFree(run, s.spec.FreeBytes-s.spec.ReservedBytes)
		need = train.NewExporter(run).DiskBytes()
	} else if run.Plan.Adapter != nil {
		need = 4 * run.TrainableParams()
	}
	if free := s.spec.FreeBytes; need > free {
		err := fmt.Errorf("run.storage_path: the export needs %s in the launcher's temporary directory until it is uploaded, but %s is free; set TMPDIR to a larger disk", text.Bytes(need), text.Bytes(free))
		if accessErr != nil {
			err = fmt.Errorf("%w, or let the workers write to S3 (%s)", err, oneLine(accessErr))
		}
		return keepNone, exit.WithCause(err, exit.CauseDiskFull)
	}
	return keepConfigured, nil
}

// exportAction is what all ranks do next with the model.
type exportAction int

const (
	sendToLauncher exportAction = iota
	sendToS3
	endExport
)

// errUploadFailed ends a peer's part in one try of an upload.
var errUploadFailed = errors.New("rank 0 could not upload the export")

// export follows rank 0's decisions until the model is stored. If rank 0 gives up, only it returns an error.
func (s s3Bucket) export(dir exportDir, stream exportStream) error {
	if dir != modelDir {
		return s.rankStorage.export(dir, stream)
	}
	u := &modelUpload{s3Bucket: s, files: store.NewDirUpload(s.session.Context(), s.location(dir.name), dir.marker)}
	defer u.files.Abort()
	if s.route.direct {
		u.next = sendToS3
		s.printf("uploading the model straight to %s\n", s.location(dir.name))
	}
	for {
		actions, err := s.allGather("export route", u.next)
		switch {
		case err != nil:
		case actions[0] == sendToLauncher:
			return s.rankStorage.export(dir, stream)
		case actions[0] == endExport:
			return u.result
		case s.start.Rank == 0:
			err = u.try(stream)
		default:
			err = stream(nil)
		}
		if err != nil && !errors.Is(err, errUploadFailed) {
			return err
		}
	}
}

// modelUpload is rank 0's state of an export that goes straight to S3.
type modelUpload struct {
	s3Bucket
	files  *store.DirUpload
	next   exportAction
	result error // with endExport

	failingSince time.Time // the first failure after the last new file
	transferred  int       // files at that time
	pause        time.Duration
}

// try streams the model once, and sets the next action. It returns only errors that are not S3's.
func (u *modelUpload) try(stream exportStream) error {
	u.watchdog.enter("") // an outage is no stall; requests and collectives have their own timeouts
	defer u.watchdog.enter("export")
	err := stream(u.files.Create)
	if err == nil {
		err = u.files.Commit(func() error {
			_, err := u.session.Request(fmt.Sprint(requestVacate, " ", u.trainedSteps))
			return err
		})
	} else if !store.IsRequestError(err) {
		return err
	} else if _, err := u.Exchange(u.session.Context(), barrierKey, []byte(uploadFailed)); err != nil {
		return err
	}
	if ended := context.Cause(u.session.Context()); ended != nil {
		return ended
	}
	u.next = endExport
	switch {
	case err == nil:
		u.route.uploaded = true
	case !u.route.room && u.route.optional:
		u.printf("warning: %s; only the adapter is exported; merge later with gofsdp checkpoint export\n", oneLine(err))
	case !u.route.room && u.awaitS3(err):
		u.next = sendToS3
	case u.route.tight:
		u.printf("warning: %s; writing the model to the launcher's disk, from where it is uploaded later\n", oneLine(err))
		u.next = sendToLauncher
	default:
		u.result = fmt.Errorf("the model was not uploaded in %v of retries: %w; once S3 works, resume the run from its last checkpoint, if it has one",
			time.Since(u.failingSince).Round(time.Second), err)
	}
	return nil
}

// awaitS3 waits until S3 answers again. It returns false if holdTime passes first, or the run has another launcher.
func (u *modelUpload) awaitS3(cause error) bool {
	if u.failingSince.IsZero() || u.files.Transferred() > u.transferred {
		u.failingSince = time.Now()
		u.transferred = u.files.Transferred()
		u.pause = time.Second
		u.printf("warning: %s; the launcher's disk has no room for the model, so the ranks keep it and retry for up to %v\n", oneLine(cause), u.holdTime())
	}
	ctx := u.session.Context()
	for time.Since(u.failingSince) < u.holdTime() && progress.Sleep(ctx, u.pause) == nil {
		u.pause = min(2*u.pause, maxRetryPause)
		if err := store.CheckLease(ctx, u.location(lockFile), u.spec.LeaseID); !store.IsRequestError(err) {
			return !errors.Is(err, store.ErrLeaseLost)
		}
	}
	return false
}

// holdTime bounds the retries without progress. A stop request shortens it.
func (u *modelUpload) holdTime() time.Duration {
	timeout := cmp.Or(u.cfg.Run.Processes.StallTimeout, defaultStallTimeout)
	select {
	case <-u.stopping:
		return timeout
	default:
		return heldStallTimeouts * timeout
	}
}
