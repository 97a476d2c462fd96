package submit

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/ray"
)

// stopGraceSeconds is how long Ray lets a stopped run finish its step and export.
const stopGraceSeconds = "600"

// ConfigFile is the name and content of a configuration file.
type ConfigFile struct {
	Name string
	Text []byte
}

// Request describes a run to submit.
type Request struct {
	Config *config.Config
	// The launcher loads Config again from the same sources, so that its errors
	// name the user's lines and unset keys stay unset.
	File, Cluster ConfigFile // Cluster is optional
	Set           []string   // KEY=VALUE

	ID    string // submission ID; empty generates one
	Files bundle.Options
	Env   []string // NAME=value, for the launcher and all nodes

	// PartsDir, unless it is empty, is the directory on the head to which SendParts uploads inputs beyond Ray's limit.
	PartsDir  string
	SendParts func(*upload.Manifest) error
	// CheckParts, unless it is nil, can reject the total size of those inputs.
	CheckParts func(bytes int64) error
	// SharedCluster means that deploy run has --ray-cluster, and so takes no flags for the pods.
	SharedCluster bool

	Warn io.Writer // receives the warnings of Check and Submit; may be nil
}

// ErrJobExists is in the error of Submit if the cluster already has a job with the ID.
var ErrJobExists = errors.New("the cluster already has a job")

// Check reports every error of Submit that can be found without a cluster.
func (r Request) Check() error {
	_, files, err := r.prepare()
	if err != nil {
		return exit.User(err)
	}
	_, err = r.largeInputs(files)
	return exit.User(err)
}

// Preview lists the files that Submit would upload. It contacts no cluster.
func (r Request) Preview(out io.Writer) error {
	_, files, err := r.prepare()
	if err == nil {
		files.WriteList(out)
	}
	return exit.User(err)
}

// Submit uploads the run and starts its launcher as a Ray job.
func Submit(ctx context.Context, c *ray.Client, r Request, out io.Writer) (Job, error) {
	spec, files, err := r.prepare()
	if err != nil {
		return Job{}, exit.User(err)
	}
	if err := r.sendLargeInputs(ctx, files); err != nil {
		return Job{}, err
	}
	return start(ctx, c, spec, files, out)
}

// UsesGPUs reports whether the run is expected to get GPUs. It leaves errors to Submit.
func UsesGPUs(ctx context.Context, c *ray.Client, cfg *config.Config) bool {
	if cfg.Scaling.Device != "auto" {
		return cfg.Scaling.Device != "cpu"
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	has, _ := c.HasGPUs(ctx)
	return has
}

// Command uploads files and starts gofsdp with args as a Ray job on the head. env holds
// NAME=value entries.
func Command(ctx context.Context, c *ray.Client, args []string, files bundle.Options, env []string, out io.Writer) (Job, error) {
	vars, err := jobEnvironment(env)
	if err != nil {
		return Job{}, exit.User(err)
	}
	b, err := bundle.New(files)
	if err != nil {
		return Job{}, exit.User(err)
	}
	return StartCommand(ctx, c, ray.JobSpec{ID: newJobID(), RuntimeEnv: ray.RuntimeEnv{EnvVars: vars}}, args, b, out)
}

// StartCommand is Command with the ID, environment and reservation of spec. A job with that ID
// counts as this one, since the client's transport may repeat the request.
func StartCommand(ctx context.Context, c *ray.Client, spec ray.JobSpec, args []string, files *bundle.Bundle, out io.Writer) (Job, error) {
	spec.Entrypoint = uploadedCommand(append([]string{"./" + bundle.BinaryName}, args...)...)
	job, err := start(ctx, c, spec, files, out)
	if errors.Is(err, ErrJobExists) {
		return Job{c, spec.ID}, nil
	}
	return job, err
}

func newJobID() string { return "gofsdp-" + strings.ToLower(rand.Text()[:8]) }

func start(ctx context.Context, c *ray.Client, spec ray.JobSpec, files *bundle.Bundle, out io.Writer) (_ Job, err error) {
	if spec.RuntimeEnv.WorkingDir, err = Upload(ctx, c, files, out); err != nil {
		return Job{}, err
	}
	job := Job{c, spec.ID}
	// An interruption here could leave a job running that the user knows nothing of.
	switch err := c.Submit(context.WithoutCancel(ctx), spec); {
	case thirdparty.RayJobExists(err):
		return Job{}, exit.User(fmt.Errorf("--id: %w %s; choose another ID", ErrJobExists, spec.ID))
	case redirected(err):
		return Job{}, exit.User(fmt.Errorf("submitting the job to %s: %w", c.Address, err))
	case err != nil:
		return Job{}, fmt.Errorf("submitting the job: %w; check whether it started: %s", err, job.command("status"))
	}
	fmt.Fprintf(out, "submitted Ray job %s\n", job.ID)
	if pip, _ := spec.RuntimeEnv.Other["pip"].([]string); pip != nil {
		fmt.Fprintf(out, "Ray first installs %s, on the head and then on the workers\n", describePackages(pip))
	}
	return job, nil
}

var (
	validID      = lazyregexp.New(`^\w[\w.-]{0,127}$`) // Ray uses it in URLs and file names
	variableName = lazyregexp.New(`^[A-Za-z_]\w*$`)
)

// prepare validates the request and returns the job without its working directory.
func (r Request) prepare() (spec ray.JobSpec, files *bundle.Bundle, err error) {
	spec.ID = r.ID
	if r.ID == "" {
		spec.ID = newJobID()
	} else if !validID.MatchString(r.ID) {
		return spec, nil, fmt.Errorf("--id: %q is not a valid job ID; use up to 128 letters, digits, '.', '_' and '-', starting with a letter or digit", r.ID)
	}
	if spec.RuntimeEnv.EnvVars, err = jobEnvironment(r.Env); err != nil {
		return spec, nil, err
	}
	if pip := pydeps.RayRequirements(inputs.Packages(r.Config, r.Files.WorkingDir)); pip != nil {
		spec.RuntimeEnv.Other = map[string]any{"pip": pip}
	}
	o := r.Files
	if o.Only == nil {
		o = inputs.Select(r.Config, o)
	}
	spec.Entrypoint, o.Files = r.entrypoint()
	if files, err = bundle.New(o); err != nil {
		return spec, nil, err
	}
	warnings, err := CheckInputs(r.Config, o.WorkingDir, files)
	if r.Warn != nil {
		for _, warning := range slices.Concat(files.Warnings, warnings) {
			fmt.Fprintln(r.Warn, "warning:", warning)
		}
		for _, note := range files.LeftOutNotes() {
			fmt.Fprintln(r.Warn, note)
		}
	}
	return spec, files, errors.Join(err, r.Config.Train.CheckBatch(max(r.Config.Scaling.Workers, 1)))
}

// entrypoint returns the launcher's command and the files that it names.
func (r Request) entrypoint() (string, map[string][]byte) {
	name := ".gofsdp/" + filepath.Base(r.File.Name)
	files := map[string][]byte{name: r.File.Text}
	words := []string{"./" + bundle.BinaryName, "launch", name}
	if r.Cluster.Name != "" {
		name := ".gofsdp/cluster.d/" + filepath.Base(r.Cluster.Name)
		files[name] = r.Cluster.Text
		words = append(words, "--cluster="+name)
	}
	for _, assignment := range r.Set {
		words = append(words, "--set="+assignment)
	}
	return uploadedCommand(words...), files
}

// jobEnvironment parses --env. Nothing is taken from the client's own environment.
func jobEnvironment(assignments []string) (map[string]string, error) {
	env := map[string]string{"RAY_JOB_STOP_WAIT_TIME_S": stopGraceSeconds}
	for _, assignment := range assignments {
		name, value, ok := strings.Cut(assignment, "=")
		switch {
		case !ok || !variableName.MatchString(name):
			return nil, fmt.Errorf("--env: expected NAME=VALUE, got %q", name)
		case redact.IsCredential(name, value):
			return nil, fmt.Errorf("--env %s: Ray shows a job's environment to every dashboard user; set credentials in the worker pods' environment instead", name)
		}
		env[name] = value
	}
	return env, nil
}
