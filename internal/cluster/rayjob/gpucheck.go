package rayjob

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/cluster/checkreport"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/ray"
)

const (
	// gpuCheckLease is how long the cluster of a GPU check outlives its client.
	gpuCheckLease = 10 * time.Minute
	// gpuCheckOverhead is how long the check's Ray job may take beyond its time limit.
	gpuCheckOverhead = 10 * time.Minute
	// gpuCheckJobID is the Ray job that runs the check.
	gpuCheckJobID = "gpu-check"
)

// GPUCheckRequest describes a GPU check on Kubernetes.
type GPUCheckRequest struct {
	Render              deploy.Options // only the name, the queue and the settings of the pods
	Kubeconfig, Context string
	FetchOptions

	Hardware string // an instance type, or ""
	GPUs     *int   // nil for all of the instance type's
	Within   time.Duration
	Flags    []string // the others of gofsdp gpu-check
}

// args returns the arguments of gofsdp on the worker.
func (r GPUCheckRequest) args() []string {
	return append([]string{"gpu-check", "collect", "--within=" + r.Within.String()}, r.Flags...)
}

// gpuChecker takes a GPU check from its RayJob's creation to the archive.
type gpuChecker struct {
	*session
	request  GPUCheckRequest
	gpus     int
	manifest *manifest
	upload   *bundle.Bundle

	head       *head     // nil until connected, and after an error
	deadline   time.Time // of the cluster's start, and then of the check
	started    bool      // Ray has had the job
	logBytes   int       // of the job's log that were read
	files      checkreport.Files
	transcript bytes.Buffer // all that the command has printed
}

// GPUCheck runs gofsdp gpu-check on one worker of a new cluster, or attaches to the same check
// of a lost client. However that ends, even with ctx, it writes an archive of all that it has
// learned and deletes the RayJob. The error has the check's exit code.
func GPUCheck(ctx context.Context, r GPUCheckRequest, out, warn io.Writer) (err error) {
	c := &gpuChecker{request: r, files: checkreport.Files{}}
	if err := c.prepare(ctx); err != nil {
		return cmp.Or(ctx.Err(), exit.User(err))
	}
	c.session, err = open(Target{c.manifest.job.Name, r.Render.Namespace, r.Kubeconfig, r.Context}, io.MultiWriter(&c.transcript, out))
	if err != nil {
		return err
	}
	for _, warning := range c.manifest.warnings {
		fmt.Fprintln(io.MultiWriter(&c.transcript, warn), "warning:", warning)
	}
	if err := c.createOrAttach(ctx); err != nil {
		return err
	}
	c.printf("Ctrl-C deletes it; if this command is lost, KubeRay frees the GPUs within %.0f minutes", gpuCheckLease.Minutes())
	err = c.follow(ctx)
	archive, writeErr := c.writeArchive(err)
	var deleteErr error
	if !c.deleted {
		if deleteErr = c.delete(context.WithoutCancel(ctx)); deleteErr != nil {
			c.printLease()
		}
	}
	if writeErr == nil {
		c.printf("archive for a bug report: %s", archive)
	}
	return errors.Join(err, writeErr, deleteErr)
}

// printLease says what frees the GPUs of a check that its client does not delete.
func (s *session) printLease() {
	s.printf("without a client, KubeRay deletes the cluster within %.0f minutes; to delete it and the RayJob now: %s", gpuCheckLease.Minutes(), s.command("delete"))
}

// printGPUCheckStatus is Status for a GPU check.
func (s *session) printGPUCheckStatus(ctx context.Context) error {
	s.printf("%v: a GPU check, %s, created %s", s.job,
		cmp.Or(s.job.Status.JobDeploymentStatus, "New"), s.job.CreationTimestamp.Format(time.DateTime))
	for _, reason := range s.pending(ctx) {
		s.printf("waiting: %s", reason)
	}
	if s.job.ended() {
		s.printf("KubeRay has ended it and deletes its cluster; remove the RayJob: %s", s.command("delete"))
	} else {
		s.printLease()
	}
	return ctx.Err()
}

// createOrAttach fails unless the RayJob is this check, and so this command's to delete.
func (c *gpuChecker) createOrAttach(ctx context.Context) error {
	if err := c.awaitName(ctx); err != nil {
		return err
	}
	if c.job != nil && c.job.isGPUCheck() && c.job.ended() {
		err := c.await(ctx, func() ([]string, error) {
			return []string{"for KubeRay to delete the previous check"}, c.kube.Delete(ctx, kube.RayJobs, c.job)
		})
		if !c.deleted {
			return err
		}
		c.job, c.deleted = nil, false
	}
	verb := "attached to"
	if c.job == nil {
		if err := c.checkCluster(ctx, c.manifest); err != nil {
			return err
		}
		verb, ctx = "created", context.WithoutCancel(ctx) // an interruption must still find the RayJob to delete
		err := c.createRayJob(ctx, c.manifest.rayJob)
		if err == nil || kube.StatusCode(err) == http.StatusConflict {
			err = c.refresh(ctx)
		}
		if err != nil {
			c.printLease()
			return fmt.Errorf("creating the RayJob: %w", c.explain(ctx, err))
		}
	}
	switch {
	case !c.job.isGPUCheck():
		return exit.User(fmt.Errorf("%v exists and is not a GPU check; pass another --name", c.job))
	case c.job.Annotations[digestAnnotation] != c.manifest.rayJob.GetAnnotations()[digestAnnotation]:
		return exit.User(fmt.Errorf("%v is a check with other flags or another binary; pass another --name, or first run: %s", c.job, c.command("delete")))
	}
	c.printf("%s %v at %s: %s", verb, c.job, c.kube.Server, c.job.size())
	return nil
}

// renewLease keeps the RayJob's deadline gpuCheckLease ahead until stop is called.
func (c *gpuChecker) renewLease(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	j, began := c.job, time.Now()
	var renewer sync.WaitGroup
	renewer.Go(func() {
		var start time.Time    // on the operator's clock; Kueue's admission resets it
		var lastRead time.Time // on this machine's, like began
		for first := true; first || progress.Sleep(ctx, gpuCheckLease/10) == nil; first = false {
			now, previousRead := new(job), lastRead
			if c.kube.Get(ctx, kube.RayJobs, j.Name, now) != nil {
				continue
			}
			limit := seconds(count(now.Spec.ActiveDeadlineSeconds))
			lastRead = time.Now()
			switch {
			case now.queued(): // the next start gets one lease, whatever came before
				began = lastRead
			case now.Status.StartTime == nil:
				continue
			case start.Equal(now.Status.StartTime.Time):
			case !previousRead.IsZero():
				start, began = now.Status.StartTime.Time, previousRead
			default:
				// The job's age is within a lease of its deadline, which bounds the effect of clock skew.
				start = now.Status.StartTime.Time
				began = lastRead.Add(-min(max(time.Since(start), limit-gpuCheckLease), limit))
			}
			want := (lastRead.Sub(began) + gpuCheckLease).Truncate(time.Second)
			if want == limit {
				continue
			}
			spec := map[string]any{"activeDeadlineSeconds": int32(want.Seconds())}
			// The next round tries again.
			_ = c.kube.Patch(ctx, kube.RayJobs, j.Name, map[string]any{"metadata": map[string]any{"uid": j.UID}, "spec": spec}, nil)
		}
	})
	return func() {
		cancel()
		renewer.Wait()
	}
}

// queued reports whether KubeRay has yet to start the job's clock, as it does again after a
// suspension. Before 1.8, a suspended job has a start time too.
func (j *job) queued() bool {
	status := j.Status.JobDeploymentStatus
	return status == rayv1.JobDeploymentStatusNew ||
		status == rayv1.JobDeploymentStatusSuspending || status == rayv1.JobDeploymentStatusSuspended
}

// follow returns the check's outcome, or why there is none.
func (c *gpuChecker) follow(ctx context.Context) error {
	defer c.renewLease(ctx)()
	if err := c.createDependents(ctx, c.manifest); err != nil {
		return err
	}
	c.deadline = time.Now().Add(startTimeout)
	var state ray.Job
	err := c.await(ctx, func() (reasons []string, err error) {
		if c.job.ended() {
			return nil, exit.WithCode(fmt.Errorf("KubeRay ended %v before the check did (%s): %s",
				c.job, c.job.Status.Reason, c.job.Status.Message), exit.Lost)
		}
		if state, reasons, err = c.poll(ctx); err != nil {
			c.head = nil
		}
		switch {
		case c.job.Status.JobDeploymentStatus == rayv1.JobDeploymentStatusSuspended && !c.started: // it has no pods
			c.deadline = time.Now().Add(startTimeout)
		case len(reasons) == 0 || time.Now().Before(c.deadline):
		case c.started:
			err = exit.WithCode(fmt.Errorf("the check did not end within %v; Ray reports %s: %s", c.request.Within+gpuCheckOverhead, state.Status, state.Message), exit.Hung)
		default:
			err = exit.WithCode(fmt.Errorf("the cluster did not start within %v: %s", startTimeout, strings.Join(reasons, "; ")), exit.NoResources)
		}
		return reasons, err
	})
	if err != nil {
		return err
	}
	return c.outcome(state)
}

// poll submits the check if Ray lacks it, and reads its new output. It gives reasons to wait
// until the job has ended and its log is read.
func (c *gpuChecker) poll(ctx context.Context) (state ray.Job, reasons []string, err error) {
	if reasons = c.pending(ctx); len(reasons) > 0 {
		return state, reasons, nil
	}
	if c.head == nil {
		if c.head, reasons, err = c.tryConnect(ctx); c.head == nil {
			return state, reasons, err
		}
	}
	reasons = []string{"for the check"}
	state, err = c.head.dashboard.Job(ctx, gpuCheckJobID)
	switch unknown := submit.StatusCode(err) == http.StatusNotFound; {
	case unknown && c.started:
		return state, nil, exit.WithCode(fmt.Errorf("the Ray head of %v restarted, which ended the check", c.job), exit.Lost)
	case unknown:
		_, err = submit.StartCommand(ctx, c.head.dashboard, ray.JobSpec{ID: gpuCheckJobID, GPUs: c.gpus},
			c.request.args(), c.upload, logFilter{out: c.out, head: c.head})
		if err != nil {
			return state, nil, errors.New(err.Error()) // without its exit code, so that await tries again
		}
	case err != nil:
		return state, nil, fmt.Errorf("asking Ray for the check: %w", err)
	}
	if !c.started {
		c.started, c.deadline = true, time.Now().Add(c.request.Within+gpuCheckOverhead)
	}
	if state.Status.Done() {
		reasons = nil
	} else if state.Status != ray.Running {
		return state, reasons, nil
	}
	// Without an exit code, either the next poll catches up or the log is lost with the worker.
	if err := c.readLog(ctx, state.Status.Done()); err != nil && state.ExitCode != nil {
		return state, nil, fmt.Errorf("reading the check's log: %w", err)
	}
	return state, reasons, nil
}

func (c *gpuChecker) readLog(ctx context.Context, complete bool) error {
	log, err := c.head.dashboard.Logs(ctx, gpuCheckJobID)
	if !complete {
		log = log[:strings.LastIndexByte(log, '\n')+1]
	}
	if err == nil && len(log) > c.logBytes {
		fmt.Fprint(c.out, thirdparty.WithoutRayLines(c.files.Extract(log[c.logBytes:])))
		c.logBytes = len(log)
	}
	return err
}

// outcome converts the final state of the check's Ray job to an error with its exit code.
func (c *gpuChecker) outcome(state ray.Job) error {
	switch reported := c.files[checkreport.ResultFile] != nil; {
	case state.Status == ray.Succeeded && reported:
		return nil
	case state.Status == ray.Succeeded:
		return exit.WithCode(errors.New("the check ended, but its report did not arrive; run it again"), exit.Lost)
	case state.ExitCode == nil:
		return submit.Job{ID: gpuCheckJobID}.Result(state)
	case reported:
		return errors.New("the check failed; see gpu-check.md in the archive")
	case *state.ExitCode == exit.NoResources:
		return exit.WithCode(errors.New("the worker has no GPU to check; see doctor.txt in the archive"), exit.NoResources)
	}
	return errors.New("the check crashed before it wrote its report; the archive has its output")
}

// writeArchive adds the client's knowledge to the worker's files. It leaves out the API
// server's address, and records the RayJob as rendered, since a webhook may add credentials.
func (c *gpuChecker) writeArchive(outcome error) (path string, err error) {
	output := c.transcript.String()
	if outcome != nil {
		output += fmt.Sprintln("error:", outcome)
	}
	if _, host, _ := strings.Cut(c.kube.Server, "://"); host != "" {
		output = strings.ReplaceAll(output, host, "API-SERVER")
	}
	c.files["output.log"] = []byte(output)
	if c.files["rayjob.json"], err = json.MarshalIndent(c.manifest.rayJob.Object, "", "  "); err == nil {
		path, err = c.files.WriteArchive(c.request.Out)
	}
	if err != nil {
		return "", fmt.Errorf("--out: writing the archive: %w", err)
	}
	return path, nil
}
