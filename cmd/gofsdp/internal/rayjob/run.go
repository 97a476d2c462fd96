package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/kube"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/submit"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/workload"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/exit"
)

// Request describes a run on Kubernetes.
type Request struct {
	Config              *config.Config
	Binding             *config.Binding // of Config
	Render              deploy.Options
	Kubeconfig, Context string
	FetchOptions
	Exclude []string // patterns to leave out of the upload
	NoCheck bool     // do not read the model and data on this machine
	Retry   bool     // submit a failed job again on its cluster
}

// Run creates the RayJob or attaches to it, follows it to its end and fetches the results.
// It then deletes the RayJob, unless that would lose anything. The error has the run's exit
// code. If ctx ends, the job keeps running. Warnings go to warn and the rest to out.
func Run(ctx context.Context, r Request, out, warn io.Writer) error {
	// A RayJob from deploy render has flags that this command may lack, so an error of
	// rendering is not final until the cluster has been asked.
	m, renderErr := render(ctx, r)
	s, err := open(Target{r.Render.Name, r.Render.Namespace, r.Kubeconfig, r.Context}, out)
	if err == nil {
		err = s.awaitName(ctx)
	}
	if s != nil {
		s.fetchFlags = r.flags()
	}
	switch {
	case err == nil && s.job != nil && s.job.Annotations[creatorAnnotation] == "":
		m, err = s.attachToApplied(m, warn)
	case err == nil && s.job != nil && renderErr != nil:
		s.printf("%v exists; to get its results without the config: %s", s.job, s.command("fetch"))
		s.printCost()
		err = renderErr
	case renderErr != nil || err != nil:
		err = cmp.Or(renderErr, err)
	case s.job != nil:
		err = s.attach(m, r.Retry, warn)
	default:
		if err = s.check(ctx, r, m, warn); err == nil {
			err = s.create(ctx, m)
		}
	}
	if err == nil && r.Retry {
		err = submission(m.job, r).Check()
	}
	if err != nil {
		return err
	}
	defer func() {
		if ctx.Err() != nil && s.job != nil {
			s.printDetached()
		}
	}()
	if err := s.createPolicies(ctx, m); err != nil {
		return s.leave(ctx, err)
	}
	end, err := s.follow(ctx, r, m)
	if err != nil {
		return s.leave(ctx, err)
	}
	return s.finish(ctx, r, end)
}

func render(ctx context.Context, r Request) (*manifest, error) {
	onS3, err := checkRemoteInputs(ctx, r)
	if err != nil {
		return nil, err
	}
	r.Render.Attended = true
	rendered, err := workload.Render(r.Config, r.Binding, r.Render, onS3...)
	if err != nil {
		return nil, exit.User(err)
	}
	return parseManifest(rendered)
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
	if s.job == nil {
		return nil
	}
	return err
}

// check finds all that can be known before a cluster is created.
func (s *session) check(ctx context.Context, r Request, m *manifest, warn io.Writer) error {
	if r.Retry {
		return exit.User(fmt.Errorf("--retry: there is no RayJob %s in the namespace %s; leave the flag out to create one", s.Name, s.kube.Namespace))
	}
	if err := s.checkCluster(ctx, m); err != nil {
		return err
	}
	for _, warning := range m.warnings {
		fmt.Fprintln(warn, "warning:", warning)
	}
	if err := s.checkPodAccess(ctx, r, warn); err != nil {
		return err
	}
	if err := r.check(); err != nil || !m.job.interactive() {
		return err
	}
	request := submission(m.job, r)
	request.Warn = warn
	if err := request.Check(); err != nil || r.NoCheck {
		return err
	}
	return checkData(ctx, r.Config, warn)
}

// attach accepts an existing RayJob if it is the one that was asked for.
func (s *session) attach(m *manifest, retry bool, warn io.Writer) error {
	switch {
	case s.job.configText() != m.job.configText() && !retry:
		return exit.User(fmt.Errorf("%v exists with another config; to attach to it, use its config and flags. Otherwise pass another --name, or start with: %s", s.job, s.command("status")))
	case s.job.Annotations[digestAnnotation] != m.job.Annotations[digestAnnotation] && !s.job.retried() && !retry:
		fmt.Fprintf(warn, "warning: %v was created with other flags, and keeps them; to apply these, first run: %s\n", s.job, s.command("delete"))
	}
	s.printAttached()
	return nil
}

// attachToApplied accepts a RayJob that was created from the output of deploy render, and
// returns it as the manifest. asked is what this command would have created, or nil.
func (s *session) attachToApplied(asked *manifest, warn io.Writer) (*manifest, error) {
	if err := s.checkRendered(); err != nil {
		return nil, err
	}
	s.printAttached()
	if asked == nil || asked.job.Annotations[digestAnnotation] != s.job.Annotations[digestAnnotation] {
		fmt.Fprintf(warn, "warning: %v was applied from a manifest, and runs with the config and flags that it was rendered from\n", s.job)
	}
	return &manifest{job: s.job}, nil
}

func (s *session) printAttached() {
	s.printf("attached to %v, created %s", s.job, s.job.CreationTimestamp.Format(time.DateTime))
}

// leave ends a command that could not see the job through.
func (s *session) leave(ctx context.Context, err error) error {
	if ctx.Err() == nil && s.job != nil {
		s.printf("%v is left as it is; the same command attaches again", s.job)
		s.printCost()
	}
	return cmp.Or(ctx.Err(), err)
}

func (s *session) printDetached() {
	switch l := s.job.location(); {
	case s.job.awaitsUpload():
		s.printf("\ndetached; %v trains nothing until the same command attaches again and uploads the job", s.job)
	case l.claim != "" && s.job.Spec.ShutdownAfterJobFinishes:
		s.printf("\ndetached from %v, which is not stopped; the same command attaches again while its cluster exists, and the results stay in %v", s.job, l)
	default:
		s.printf("\ndetached from %v, which is not stopped; the same command attaches again and fetches the results", s.job)
	}
	s.printCost()
}

// finish fetches the results of an ended job, and deletes the RayJob if nothing is lost by that.
func (s *session) finish(ctx context.Context, r Request, end ending) error {
	got, err := s.fetch(ctx, r.FetchOptions, observation{ended: true, succeeded: end.err == nil, log: end.log})
	if ctx.Err() != nil || s.job == nil {
		return cmp.Or(ctx.Err(), err)
	}
	l := s.job.location()
	switch {
	case err == nil:
		s.printResults(got, end.err == nil)
	case errors.Is(err, errNoCluster) && l.durable():
		s.printf("the results were not fetched (%v); they are in %v", err, l)
	case errors.Is(err, errNoCluster):
		s.printf("the cluster is gone, and no results were fetched")
		end.err = cmp.Or(end.err, exit.WithCode(err, exit.Lost))
	default:
		return s.leave(ctx, errors.Join(end.err, exit.WithCode(fmt.Errorf("fetching %v: %w", l, err), exit.Lost)))
	}
	resumable := end.err != nil && got.resumable()
	switch {
	case resumable && l.durable() && l.named && exit.Code(ctx, end.err) == exit.Failure:
		// The launcher refuses to repeat a manifest's failure.
		s.printf("the checkpoints are in %v; to resume the run, fix the cause and change the config, if only with --set run.note=retry", l)
	case resumable && l.durable() && l.named:
		s.printf("the checkpoints are in %v; the same command resumes the run", l)
	case resumable && l.durable():
		s.printf("the checkpoints are in %v; to resume the run, add: %s", l, submit.ShellJoin("--set", "run.name="+l.name))
	case resumable:
		s.printf("the checkpoints are in %v, so the cluster is kept", l)
		s.printf("resume there: the same command with --retry\ncopy them:    %s\ndiscard them: %s", s.command("fetch", "--checkpoints"), s.command("delete", "--force"))
	}
	if resumable && !l.durable() || s.keepsCluster(r) {
		s.printCost()
		return end.err
	}
	if err := s.delete(ctx); err != nil {
		return s.leave(ctx, errors.Join(end.err, err))
	}
	return end.err
}

// keepsCluster reports whether this command or the RayJob's manifest has --keep-cluster.
func (s *session) keepsCluster(r Request) bool {
	return r.Render.KeepCluster || s.job.location().durable() && s.job.ownsCluster() && !s.job.Spec.ShutdownAfterJobFinishes
}
