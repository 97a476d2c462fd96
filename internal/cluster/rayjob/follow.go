package rayjob

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/ray"
)

// ending is how a job ended.
type ending struct {
	err   error  // nil after a success
	log   string // the launcher's output
	held  bool   // the job has not ended, but only waits for S3 to accept its model
	known bool   // Ray has had the job
}

// follower takes a RayJob to the end of its Ray job, through outages and KubeRay's retries.
type follower struct {
	*session
	request     Request
	retry       string    // the config of a retry that is still to be submitted
	mismatch    error     // why the RayJob is not the one that was asked for, unless it is retried
	forwarded   bool      // the port-forward was announced
	headSeen    time.Time // when the cluster last had a head pod
	restoring   bool      // the last poll waited for the workers of a retry that KubeRay does not track
	diskWait    diskWait
	holdTimer   holdTimer
	uploadState uploadState
	end         ending
}

// follow waits for the cluster, submits the job if that is up to the client, and copies its
// log until it ends. The error is of this client, not of the job.
func (f *follower) follow(ctx context.Context) (ending, error) {
	f.headSeen = time.Now()
	f.end.held = false
	f.end.err = nil
	for {
		var h *head
		err := f.await(ctx, func() (reasons []string, err error) {
			f.restoring = false
			if h, reasons, err = f.start(ctx); err == nil {
				err = f.checkStartTimeout(ctx, reasons)
			}
			return reasons, err
		})
		if err != nil || h == nil {
			return f.end, cmp.Or(err, f.mismatch)
		}
		if done, err := f.stream(ctx, h); done || err != nil {
			return f.end, err
		}
	}
}

// start returns the head once it has the Ray job, or else the reasons to wait. If it returns
// neither, the job is over and f.end says how.
func (f *follower) start(ctx context.Context) (*head, []string, error) {
	f.extendStartDeadline(ctx, false)
	if reasons := f.pending(ctx); len(reasons) > 0 {
		f.headSeen = time.Now()
		return nil, reasons, f.checkHeadDisk(ctx)
	}
	h, reasons, err := f.tryConnect(ctx)
	if !errors.Is(err, errNoHead) {
		f.headSeen = time.Now()
	}
	switch {
	case h != nil:
	case f.job.settled() && errors.Is(err, errNoCluster):
		f.end.err = f.job.verdict()
		return nil, nil, nil
	case errors.Is(err, errNoHead) && time.Since(f.headSeen) > outageTimeout: // KubeRay 1.5 never does
		f.headLost = true
		f.end.err = exit.WithCode(err, exit.Lost)
		if f.job.settled() {
			f.end.err = f.job.verdict()
		}
		return nil, nil, nil
	case errors.Is(err, errNoHead):
		return nil, []string{err.Error()}, nil
	default:
		return nil, reasons, err
	}
	if h.proxyError != nil && !f.forwarded {
		f.printf("using a port-forward, because the pod proxy is blocked: %v", h.proxyError)
		f.forwarded = true
	}
	state, err := h.dashboard.Job(ctx, f.job.rayJobID())
	known := err == nil
	if !known && submit.StatusCode(err) != http.StatusNotFound {
		return nil, nil, fmt.Errorf("asking Ray for the job: %w", err)
	}
	failed := !known || state.Status.Done() && state.Status != ray.Succeeded
	switch {
	case f.retry != "" && failed && (!f.job.awaitsUpload() || f.job.hasRetry() && !known):
		reasons, err = f.resubmit(ctx, h, known)
	case f.mismatch != nil:
		return nil, nil, f.mismatch
	case f.job.awaitsUpload():
		reasons, err = f.submit(ctx, h, known)
	case known && f.retry != "":
		f.printf("--retry has no effect: the job has not failed")
	case known:
	case f.job.settled():
		f.end.err = f.job.verdict()
		return nil, nil, nil
	case f.job.interactive() || f.job.retried():
		f.end.err = exit.WithCode(fmt.Errorf("the Ray head of %v restarted, which ended the job", f.job), exit.Lost)
		return nil, nil, nil
	default:
		return nil, []string{"for KubeRay to submit the job"}, nil
	}
	if err != nil || len(reasons) > 0 {
		return nil, reasons, err
	}
	f.retry, f.end.known = "", true
	return h, nil, nil
}

func (r Request) upload(cfg *config.Config) bundle.Options {
	o := inputs.Upload(cfg, ".", r.Exclude)
	o.Include = r.Include
	return o
}

// submission returns the upload and the Ray job for a RayJob's config. Only the files that
// the config names leave this machine.
func submission(j *job, r Request) submit.Request {
	text, cfg := []byte(j.configText()), j.config()
	request := submit.Request{
		Config: cfg, File: submit.ConfigFile{Name: "run.yaml", Text: text}, PartsDir: j.partsDir(),
		Files: r.upload(cfg), SharedCluster: !j.ownsCluster(),
	}
	request.Files.Binary = r.Binary
	request.Files.Target = j.binaryTarget(cfg)
	if l := j.location(); !l.named {
		request.Set = []string{"run.name=" + l.name}
	}
	return request
}

// submit starts the RayJob's job, unless a client that was killed did, and tells KubeRay.
func (f *follower) submit(ctx context.Context, h *head, started bool) (reasons []string, err error) {
	if !started && f.job.hasRetry() {
		if reasons, err = f.restoreWorkers(ctx); err != nil || len(reasons) > 0 {
			return reasons, err
		}
	}
	if !started {
		f.extendStartDeadline(ctx, true)
		if reasons, err = f.upload(ctx, h); err != nil || len(reasons) > 0 {
			return reasons, err
		}
	}
	return nil, f.patch(context.WithoutCancel(ctx), nil, map[string]any{"jobId": f.job.rayJobID()})
}

// resubmit runs f.retry on the same cluster, where it resumes the run.
func (f *follower) resubmit(ctx context.Context, h *head, idTaken bool) (reasons []string, _ error) {
	if err := f.checkRetry(f.retry); err != nil {
		return nil, err
	}
	released := f.job.releasesWorkers()
	if released {
		if err := f.checkRetryPermissions(ctx); err != nil {
			return nil, err
		}
		if idTaken && !f.job.ended() { // its verdict would release the workers again
			return []string{"for KubeRay to see that the job has ended"}, nil
		}
	} else if reasons, err := f.restoreWorkers(ctx); err != nil || len(reasons) > 0 {
		f.restoring = true
		return reasons, err
	}
	id := f.job.rayJobID()
	if idTaken {
		id = fmt.Sprintf("%s-retry-%.6s", f.Name, strings.ToLower(rand.Text()))
	}
	// The annotations come first, so that a killed client leaves no job that the RayJob does not name.
	if err := f.patch(ctx, map[string]string{
		configAnnotation:  f.retry,
		inputsAnnotation:  f.inputs.String(),
		retryAnnotation:   id,
		fetchedAnnotation: "",
	}, nil); err != nil {
		return nil, err
	}
	f.mismatch = nil
	if !released {
		return f.upload(ctx, h)
	}
	if err := f.reopen(ctx, id); err != nil {
		return nil, err
	}
	f.retry = "" // the next call of start submits it
	return []string{"for the workers to return"}, nil
}

// stream copies the job's log. It reports whether the job is over, as opposed to unreachable
// or about to be retried by KubeRay.
func (f *follower) stream(ctx context.Context, h *head) (done bool, _ error) {
	rayJob := submit.Job{Client: h.dashboard, ID: f.job.rayJobID()}
	// KubeRay marks the RayJob as failed at its deadline, but stops the job only with the cluster.
	var deadline time.Time
	if limit, start := f.job.Spec.ActiveDeadlineSeconds, f.job.Status.StartTime; limit != nil && start != nil && !f.job.retried() {
		deadline = start.Add(seconds(*limit))
		defer time.AfterFunc(time.Until(deadline), func() { _ = h.dashboard.Stop(ctx, rayJob.ID) }).Stop()
	}
	streaming, stop := context.WithCancel(ctx)
	defer stop()
	state, err := rayJob.Stream(streaming, logFilter{f.out, h, stop}, &f.end.log)
	switch {
	case err != nil && streaming.Err() != nil && ctx.Err() == nil:
		f.end.held = true
		f.end.err = exit.WithCode(fmt.Errorf("the results were not uploaded to %v", f.job.location()), exit.Failure)
		return true, nil
	case errors.Is(err, submit.ErrUnreachable), errors.Is(err, submit.ErrUnknownJob):
		f.printf("lost contact with the job; reconnecting")
		return false, nil
	case err != nil:
		return false, err
	}
	switch result := rayJob.Result(state); {
	case state.Status == ray.Stopped && !deadline.IsZero() && time.Now().After(deadline):
		f.end.err = exit.WithCode(fmt.Errorf("--active-deadline: %v ran out of time", f.job), exit.Hung)
		return true, nil
	case f.end.err != nil && exit.Code(ctx, f.end.err) == exit.Failure && exit.Code(ctx, result) == exit.Usage:
		return true, nil // the launcher of KubeRay's retry refused to repeat that failure
	default:
		f.end.err = result
	}
	if f.end.err == nil || f.job.interactive() || f.job.retried() {
		return true, nil
	}
	failures := f.job.Status.Failed
	err = f.await(ctx, func() ([]string, error) {
		s := f.job.Status
		if s.JobDeploymentStatus == rayv1.JobDeploymentStatusRunning && s.JobId == rayJob.ID && count(s.Failed) == count(failures) {
			return []string{"for KubeRay to decide on a retry"}, nil
		}
		return nil, nil
	})
	return err != nil || f.job.ended(), err
}

// logFilter adapts the lines that are written for gofsdp submit: it names the head pod instead
// of its URL, and drops the launcher's advice on copying the results and resuming.
type logFilter struct {
	out    io.Writer
	head   *head
	onHeld func() // called if the launcher reports that it only waits for S3; may be nil
}

func (r logFilter) Write(p []byte) (int, error) {
	for line := range strings.Lines(string(p)) {
		if strings.HasPrefix(line, text.HeldPrefix) && r.onHeld != nil {
			r.onHeld()
		}
		if strings.HasPrefix(line, text.ResultsPrefix) ||
			strings.HasPrefix(line, text.CopyPrefix) || strings.HasPrefix(line, text.ResumePrefix) {
			continue
		}
		if _, err := io.WriteString(r.out, strings.ReplaceAll(line, r.head.dashboard.Address, r.head.pod)); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}
