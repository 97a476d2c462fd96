package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Request describes a run on Kubernetes.
type Request struct {
	Config              *config.Config
	Binding             *config.Binding // of Config
	Render              deploy.Options
	Kubeconfig, Context string
	FetchOptions
	Exclude []string // patterns to leave out of the upload
	Include []string // further paths to upload
	NoCheck bool     // do not read the model and data on this machine
	Retry   bool     // submit a failed job again on its cluster
	// Deliver, if not nil, receives the local run directory of a job that has finished its work.
	Deliver func(dir string) error

	localFiles    inputs.Files // that the job reads
	portable      bool         // the operator has rejected deletion rules
	autoFinal     bool         // the user's run.checkpoint.final is auto
	noCheckpoints bool         // no node had the disk for a head with checkpoints
}

// Run creates the RayJob or attaches to it, follows it to its end and fetches the results.
// It then deletes the RayJob, unless that would lose anything. The error has the run's exit
// code. If ctx ends, the job keeps running. Warnings go to warn and the rest to out.
func Run(ctx context.Context, r Request, out, warn io.Writer) error {
	r.autoFinal = r.Config.Run.Checkpoint.Final == "auto"
	r.localFiles = workload.LocalFiles(r.Config, r.Render, r.Exclude)
	return run(ctx, r, out, warn)
}

// run is Run for one RayJob. It calls itself to replace one that cannot start.
func run(ctx context.Context, r Request, out, warn io.Writer) error {
	s, err := open(Target{r.Render.Name, r.Render.Namespace, r.Kubeconfig, r.Context}, out)
	if err == nil {
		err = s.awaitName(ctx)
	}
	s.fetchFlags = r.flags()
	r.resolveCheckpoints(s.job)
	m, renderErr := render(withProgress(ctx, warn), r)
	f := &follower{session: s, request: r}
	switch {
	case err == nil && s.job != nil && renderErr != nil:
		s.printf("%v exists; to get its results without the config: %s", s.job, s.command("fetch"))
		s.printCost()
		err = renderErr
	case renderErr != nil || err != nil:
		err = cmp.Or(renderErr, err)
	case s.job != nil && s.job.Annotations[creatorAnnotation] == "":
		if m, err = s.checkApplied(m, warn); err == nil {
			err = f.attach(ctx, m, warn)
		}
	case s.job != nil:
		err = f.attach(ctx, m, warn)
	default:
		if m, err = s.check(ctx, r, m, warn); err == nil {
			err = s.create(ctx, r, m, warn)
		}
	}
	if err == nil && r.Retry {
		f.retry, err = r.retryConfig(m)
	}
	if err != nil {
		return err
	}
	defer func() {
		if ctx.Err() != nil && !s.deleted {
			s.printDetached()
		}
	}()
	if err := s.createDependents(ctx, m); err != nil {
		return s.leave(ctx, err)
	}
	for {
		end, err := f.follow(ctx)
		switch unfit, isUnfit := errors.AsType[*headDiskError](err); {
		case isUnfit:
			return s.replaceUnfitJob(ctx, r, m, unfit, warn)
		case errors.As(err, new(uploadError)):
			return f.abandonUpload(ctx, err)
		case errors.As(err, new(*startTimeoutError)):
			return f.abandonStart(ctx, err)
		case s.deleted && s.job.location().onS3() && s.job.started() && ctx.Err() == nil:
			end.err = cmp.Or(end.err, err) // an operator can be set to delete RayJobs that have ended
		case err != nil:
			return s.leave(ctx, err)
		case s.job.Status.Reason == "ValidationFailed" && s.job.releasesWorkers() && !r.Render.ReleaseWorkers &&
			!r.portable && !s.holdsOnlyCopy(ctx, observation{started: s.job.started()}, false):
			s.printf("KubeRay rejects the RayJob (%s); creating it again without deletion rules", s.job.Status.Message)
			if err := s.remove(ctx); err != nil {
				return s.leave(ctx, err)
			}
			r.portable = true
			return run(ctx, r, out, warn)
		}
		if err := s.finish(ctx, r, end); !errors.Is(err, errUploaded) {
			return err
		}
	}
}

func render(ctx context.Context, r Request) (*manifest, error) {
	onS3, err := checkRemoteInputs(ctx, r)
	if err != nil {
		return nil, err
	}
	return renderSized(r, onS3)
}

func renderSized(r Request, onS3 []fetch.Download) (*manifest, error) {
	r.Render.Attended = true
	rendered, err := workload.RenderWithFiles(r.Config, r.Binding, r.Render, r.localFiles, onS3...)
	if err != nil {
		return nil, exit.User(err)
	}
	m, err := parseManifest(rendered.Manifest)
	if err == nil {
		m.workload = rendered.Workload
		m.onS3 = onS3
	}
	return m, err
}

// awaitName reads the RayJob, if there is one. One that is being deleted holds its name
// until KubeRay has stopped its job.
func (s *session) awaitName(ctx context.Context) error {
	err := s.refresh(ctx)
	if code := kube.StatusCode(err); code == http.StatusNotFound || code == http.StatusForbidden {
		return nil // check says what is missing
	} else if err != nil || s.job.DeletionTimestamp == nil {
		return s.explain(ctx, err)
	}
	err = s.await(ctx, func() ([]string, error) { return []string{"for KubeRay to delete the previous RayJob"}, nil })
	if s.deleted {
		s.job, s.deleted = nil, false
		return nil
	}
	return err
}

// check finds all that can be known before a cluster is created, and returns the manifest
// that suits its operator.
func (s *session) check(ctx context.Context, r Request, m *manifest, warn io.Writer) (*manifest, error) {
	if r.Retry {
		return nil, exit.User(fmt.Errorf("--retry: there is no RayJob %s in the namespace %s; leave the flag out to create one", s.Name, s.kube.Namespace))
	}
	if err := s.checkCluster(ctx, m); err != nil {
		return nil, err
	}
	m, err := s.withOperatorToken(ctx, &r.Render, m)
	if err == nil {
		m, err = s.withWorkerRelease(ctx, r, m)
	}
	if err != nil {
		return nil, err
	}
	for _, warning := range m.warnings {
		fmt.Fprintln(warn, "warning:", warning)
	}
	s.warnIfRetryDenied(ctx, m, warn)
	if err := s.checkPodAccess(ctx, r, warn); err != nil {
		return nil, err
	}
	if err := s.checkLocal(ctx, r, m, warn); err != nil {
		return nil, err
	}
	if size := workload.UploadBytes(r.localFiles, r.Render); size > 0 {
		s.printf("inputs: %s", jobtime.DescribeUpload(size))
	}
	if estimate, err := r.estimate(withProgress(ctx, warn), m.onS3); err == nil {
		s.printf("%s", estimate.Summary())
		if estimate.OneNode != nil {
			s.printf("%s", estimate.OneNodeNote())
		}
		estimate.WriteShorter(s.out)
		r.warnOfDuration(estimate, warn)
	} else if err := r.explainEstimate(ctx, err, s.out); err != nil {
		return nil, err
	}
	return m, s.checkName(ctx, r, m, warn) // last, since it may start a pod
}

// withProgress returns a context in which a long search for a plan reports to w.
func withProgress(ctx context.Context, w io.Writer) context.Context {
	return progress.WithLog(ctx, func(format string, args ...any) { fmt.Fprintln(w, text.Safef(format, args...)) })
}

// estimate predicts the job's time. Call it after render, which completes the config.
func (r Request) estimate(ctx context.Context, onS3 []fetch.Download) (jobtime.Estimate, error) {
	cfg := *r.Config
	if cfg.Run.Checkpoint.Final == "auto" { // resolveCheckpoints has kept it
		cfg.Run.Checkpoint.Final = "always"
	}
	if slices.ContainsFunc([]string{cfg.Model, inputs.BaseOf(&cfg), cfg.Data.ChatTemplate}, store.IsURI) {
		if r.NoCheck {
			return jobtime.Estimate{}, errors.New("--no-check skips the inputs on S3")
		}
		if !slices.ContainsFunc(onS3, func(d fetch.Download) bool { return d.Files != nil }) { // S3 may be out of reach
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, probeTimeout)
			defer cancel()
		}
	}
	if r.NoCheck {
		ctx = hub.CacheOnly(ctx)
	}
	cfg.Data.CacheDir = "" // the configured one is in the pods
	return preflight.EstimateJob(ctx, &cfg, r.Binding.Sources(), r.Render, r.localFiles, onS3...)
}

// checkLocal checks the files of this machine. It asks the API server only for the limits of a shared cluster.
func (s *session) checkLocal(ctx context.Context, r Request, m *manifest, warn io.Writer) error {
	if err := r.check(); err != nil || !m.job.interactive() {
		return err
	}
	request := submission(m.job, r)
	request.Warn = warn
	request.CheckParts = func(bytes int64) error { return s.checkHeadLimit(ctx, m.job, bytes, warn) }
	if err := request.Check(); err != nil || r.NoCheck || r.Config.Train.Infers() { // its estimate reads the rows
		return err
	}
	err := checkData(ctx, r.Config, r.Binding.Sources(), warn)
	if errors.Is(err, videofile.ErrNoDecoder) { // the pods get it
		fmt.Fprintln(warn, "warning: the data was not checked on this machine:", err)
		return nil
	}
	return err
}

// attach accepts an existing RayJob if it is the one that was asked for. With --retry, a
// difference is an error only if the job turns out not to have failed.
func (f *follower) attach(ctx context.Context, m *manifest, warn io.Writer) (err error) {
	if err := f.job.location().check(); err != nil {
		return err
	}
	if f.inputs, err = digestInputs(ctx, m.job, f.request); err != nil {
		return err
	}
	if f.request.Retry {
		f.mismatch = f.compare(m, io.Discard)
	} else if err := f.compare(m, warn); err != nil {
		return err
	}
	f.request.warnOfMissingCheckpoints(f.job, warn)
	f.printf("attached to %v, created %s", f.job, f.job.CreationTimestamp.Format(time.DateTime))
	return nil
}

// compare returns an error if the RayJob's results would not be those of m and s.inputs.
func (s *session) compare(m *manifest, warn io.Writer) error {
	j := s.job
	changed, unknown := j.changedInputs(s.inputs)
	changed, changedData := j.splitPinnedData(changed)
	switch {
	case j.configText() != m.job.configText():
		return exit.User(fmt.Errorf("%v exists with another config; to attach to it, use its config and flags. Otherwise pass another --name, or start with: %s", j, s.command("status")))
	case j.runtimeEnv().WorkingDir != m.job.runtimeEnv().WorkingDir && !j.hasRetry():
		changed = append(changed, "--package")
	case j.Annotations[digestAnnotation] != m.job.Annotations[digestAnnotation] && !j.hasRetry():
		fmt.Fprintf(warn, "warning: %v was created with other flags, and keeps them; to apply these, first run: %s\n", j, s.command("delete"))
	}
	if len(changed) > 0 {
		return exit.User(fmt.Errorf("%v exists with other inputs (a difference in %s), so its results would not be of yours; pass another --name, or first delete it: %s. To get its results anyway: %s",
			j, strings.Join(changed, ", "), s.command("delete"), s.command("fetch")))
	}
	if len(changedData) > 0 {
		fmt.Fprintf(warn, "warning: %s has changed since %v was created; the job reads only the files that it listed at its start\n", strings.Join(changedData, ", "), j)
	}
	if len(unknown) > 0 && !j.awaitsUpload() {
		fmt.Fprintf(warn, "warning: cannot tell whether %v started with today's content of %s\n", j, strings.Join(unknown, ", "))
	}
	return nil
}

// checkApplied accepts a RayJob that was created from the output of deploy render, and
// returns it as the manifest. asked is what this command would have created.
func (s *session) checkApplied(asked *manifest, warn io.Writer) (*manifest, error) {
	if err := s.checkRendered(); err != nil {
		return nil, err
	}
	if asked.job.configText() != s.job.configText() || asked.job.runtimeEnv().WorkingDir != s.job.runtimeEnv().WorkingDir {
		return nil, exit.User(fmt.Errorf("%v was applied from a manifest with another config or package, so its results would not be of yours%s", s.job,
			text.Remedies("repeat the config and flags of gofsdp deploy render", "pass another --name", "get its results anyway: "+s.command("fetch"))))
	}
	if asked.job.Annotations[digestAnnotation] != s.job.Annotations[digestAnnotation] {
		fmt.Fprintf(warn, "warning: %v was applied from a manifest, and keeps the pods that it was rendered with\n", s.job)
	}
	return &manifest{job: s.job}, nil
}

// leave ends a command that could not see the job through.
func (s *session) leave(ctx context.Context, err error) error {
	switch l := s.job.location(); {
	case ctx.Err() != nil:
	case !s.deleted:
		s.printf("%v is left as it is; the same command attaches again", s.job)
		s.printCost()
	case l.durable() && s.job.started():
		s.printf("what the job has stored is in %v", l)
	}
	return cmp.Or(ctx.Err(), err)
}

func (s *session) printDetached() {
	if s.job.awaitsUpload() {
		s.printf("\ndetached; %v trains nothing until the same command attaches again and uploads the job", s.job)
	} else {
		s.printf("\ndetached from %v, which is not stopped; the same command attaches again and fetches the results", s.job)
	}
	s.printCost()
}

// finish fetches the results of an ended job, and deletes the RayJob if nothing is lost by that.
func (s *session) finish(ctx context.Context, r Request, end ending) error {
	state := observation{started: end.known || s.job.started(), ended: !end.held, succeeded: end.err == nil, held: end.held, log: end.log}
	if state.ended && !s.keepsCluster(r) {
		s.releaseWorkers(ctx)
	}
	got, err := s.fetch(ctx, r.FetchOptions, state)
	l := s.job.location()
	switch {
	case ctx.Err() != nil || errors.Is(err, errUploaded):
		return cmp.Or(ctx.Err(), err)
	case err == nil:
		if s.deleted && got.run != nil && got.run.Outcome.State == record.Succeeded && !got.unstored {
			end.err = nil
		}
		s.printResults(got, end.err == nil)
		if r.Deliver != nil && got.run != nil && !got.run.Resumable && !s.lacksOutput(got) {
			end.err = errors.Join(end.err, r.Deliver(got.dir))
		}
	case errors.Is(err, errNoCluster) && !l.durable():
		s.printf("the cluster is gone, and no results were fetched")
		end.err = cmp.Or(end.err, exit.WithCode(err, exit.Lost))
	default:
		return s.leave(ctx, errors.Join(end.err, exit.WithCode(fmt.Errorf("fetching %v: %w", l, err), exit.Lost)))
	}
	// The checkpoints of an unfinished run keep a shared cluster's RayJob too, for --retry.
	resumable := end.err != nil && got.resumable()
	keep := s.holdsOnlyCopy(ctx, state, got.complete) || resumable && !l.durable() || s.keepsCluster(r)
	if resumable {
		s.printHowToResume(exit.Code(ctx, end.err))
	}
	if keep || s.deleted {
		s.printCost()
		return end.err
	}
	if err := s.delete(ctx); err != nil {
		return s.leave(ctx, errors.Join(end.err, err))
	}
	return end.err
}

func (s *session) printHowToResume(code int) {
	switch l := s.job.location(); {
	case !l.durable():
		s.printf("the checkpoints are in %v, so the cluster is kept", l)
		s.printf("resume there: the same command with --retry\ncopy them:    %s\ndiscard them: %s", s.command("fetch", "--checkpoints"), s.command("delete", "--force"))
	case !l.named:
		s.printf("the checkpoints are in %v; to resume the run, add: %s", l, text.ShellJoin("--set", "run.name="+l.name))
	case code == exit.Failure: // the launcher refuses to repeat a manifest's failure
		s.printf("the checkpoints are in %v; to resume the run, fix the cause and change the config, if only with --set run.note=retry", l)
	default:
		s.printf("the checkpoints are in %v; the same command resumes the run", l)
	}
}

// keepsCluster reports whether this command or the RayJob's manifest has --keep-cluster.
func (s *session) keepsCluster(r Request) bool {
	j := s.job
	return r.Render.KeepCluster || j.location().durable() && j.ownsCluster() && !j.Spec.ShutdownAfterJobFinishes && !j.releasesWorkers()
}
