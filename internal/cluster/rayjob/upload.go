package rayjob

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

const (
	// maxUploadFailures ends an upload after so many attempts in a row that stored no more than an earlier one.
	maxUploadFailures = 6
	// firstUploadDelay is the pause after a failed attempt. It doubles with each failure.
	firstUploadDelay = 5 * time.Second
)

// uploadState follows the attempts to upload a job.
type uploadState struct {
	stored    int64 // the bytes in parts that the head was last known to have
	maxStored int64 // the most that any head has had; only a new maximum is progress
	losses    int   // how often a head has lost its parts
	failures  int   // since the last progress
	lastError string
	retryAt   time.Time
}

// uploadError means that the job cannot be uploaded, so that the client frees what the RayJob holds.
type uploadError struct{ error }

func (e uploadError) Unwrap() error { return e.error }

// upload submits the RayJob's current Ray job. After a failure that may pass, it returns that as the reason to
// wait. It ends: every failure is final, or follows a new maximum of stored bytes, or counts towards maxUploadFailures.
func (f *follower) upload(ctx context.Context, h *head) (reasons []string, _ error) {
	state := &f.uploadState
	if time.Now().Before(state.retryAt) {
		return []string{state.lastError}, nil
	}
	request, err := f.prepareUpload(ctx, h)
	if err != nil {
		return nil, err
	}
	_, err = submit.Submit(ctx, h.dashboard, request, logFilter{out: f.out, head: h})
	switch {
	case err == nil || errors.Is(err, submit.ErrJobExists):
		*state = uploadState{}
		return nil, nil
	case ctx.Err() != nil:
		return nil, err
	case errors.Is(err, errPartsLost):
		return nil, exit.WithCode(uploadError{err}, exit.Lost)
	case isPermanent(err):
		return nil, exit.User(uploadError{err})
	}
	if err := request.Check(); err != nil { // the user can correct that and attach again
		return nil, err
	}
	state.failures++
	if state.failures >= maxUploadFailures {
		err = fmt.Errorf("the upload has failed %d times without progress: %v", state.failures, err)
		return nil, exit.WithCode(uploadError{err}, exit.Lost)
	}
	state.lastError = err.Error()
	state.retryAt = time.Now().Add(firstUploadDelay << (state.failures - 1))
	return []string{state.lastError}, nil
}

// prepareUpload records the inputs as they are now, and returns the request for the RayJob's current Ray job. A retry
// gets no manifest digest: its config may differ, and the launcher refuses to repeat a manifest's failure.
func (f *follower) prepareUpload(ctx context.Context, h *head) (request submit.Request, err error) {
	request = submission(f.job, f.request)
	request.ID = f.job.rayJobID()
	if !f.job.hasRetry() {
		request.Env = []string{provenance.ManifestVariable + "=" + f.job.Annotations[digestAnnotation]}
	}
	request.CheckParts = func(bytes int64) error { return f.checkHeadLimit(ctx, f.job, bytes, nil) }
	request.SendParts = func(m *upload.Manifest) error { return f.sendParts(ctx, h, m) }
	if f.inputs, err = digestInputs(ctx, f.job, f.request); err != nil {
		return request, err
	}
	if now := f.inputs.String(); now != f.job.Annotations[inputsAnnotation] {
		err = f.patch(ctx, map[string]string{inputsAnnotation: now}, nil)
	}
	return request, err
}

// isPermanent reports whether an error of an upload would recur: a lack of space, a server that exited, or a 4xx status.
func isPermanent(err error) bool {
	status := submit.StatusCode(err)
	if response, ok := errors.AsType[*results.StatusError](err); ok {
		status = response.Code
	}
	switch status {
	// The API server answers so while a login is renewed, while the head is replaced, and under load.
	case http.StatusUnauthorized, http.StatusNotFound, http.StatusRequestTimeout, http.StatusTooManyRequests:
		return false
	}
	return status/100 == 4 || errors.Is(err, upload.ErrNoSpace) || errors.Is(err, errServerExited)
}

// abandonUpload frees the parts and the workers of a job that cannot be uploaded, and returns cause.
func (f *follower) abandonUpload(ctx context.Context, cause error) error {
	keep := f.job.ownsCluster() && f.keepsCluster(f.request)
	if keep || f.job.started() { // otherwise they go with the RayJob
		f.removeParts(ctx)
	}
	if keep {
		return f.leave(ctx, cause)
	}
	return f.abandonStart(ctx, cause)
}
