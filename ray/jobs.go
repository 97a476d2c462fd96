package ray

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
)

// MaxPackageSize is the largest upload that the dashboard accepts, in bytes.
const MaxPackageSize = 100 << 20

// JobSpec describes a job to submit. A job without resources runs on the head.
type JobSpec struct {
	ID         string             `json:"submission_id"` // must be new to the cluster
	Entrypoint string             `json:"entrypoint"`    // run by /bin/sh
	RuntimeEnv RuntimeEnv         `json:"runtime_env"`
	CPUs       int                `json:"entrypoint_num_cpus,omitempty"`
	GPUs       int                `json:"entrypoint_num_gpus,omitempty"`
	Resources  map[string]float64 `json:"entrypoint_resources,omitempty"`
}

// RuntimeEnv is a job's files and environment. Every dashboard user can read it.
type RuntimeEnv struct {
	WorkingDir string            `json:"working_dir,omitempty"` // URI of a zip archive
	EnvVars    map[string]string `json:"env_vars,omitempty"`    // Ray expands $NAME in the values
}

// Status is a job's state.
type Status string

// A job starts as Pending and ends in one of the last three states.
const (
	Pending   Status = "PENDING"
	Running   Status = "RUNNING"
	Succeeded Status = "SUCCEEDED"
	Failed    Status = "FAILED"
	Stopped   Status = "STOPPED"
)

// Done reports whether the job has ended.
func (s Status) Done() bool { return s == Succeeded || s == Failed || s == Stopped }

// Job is the state of a submitted job.
type Job struct {
	Status  Status `json:"status"`
	Message string `json:"message"` // after a failure, Ray's reason or the end of the log
	// ExitCode is negative for a signal. It is nil unless the entrypoint ended by itself.
	ExitCode *int `json:"driver_exit_code"`
}

// Submit starts a job without waiting for it.
func (c *Client) Submit(ctx context.Context, spec JobSpec) error {
	body, err := json.Marshal(spec)
	if err != nil {
		return err
	}
	return c.call(ctx, http.MethodPost, "/api/jobs/", body, nil)
}

// Job returns the state of the job with the given submission ID.
func (c *Client) Job(ctx context.Context, id string) (Job, error) {
	var job Job
	err := c.call(ctx, http.MethodGet, jobPath(id), nil, &job)
	return job, err
}

// Logs returns the job's output so far. Ray keeps only the end of a long log.
func (c *Client) Logs(ctx context.Context, id string) (string, error) {
	var reply struct{ Logs string }
	err := c.call(ctx, http.MethodGet, jobPath(id)+"/logs", nil, &reply)
	return reply.Logs, err
}

// Stop asks Ray to send the job SIGTERM and later SIGKILL. A pending job stays
// pending, and gets the signal as soon as it starts.
func (c *Client) Stop(ctx context.Context, id string) error {
	return c.call(ctx, http.MethodPost, jobPath(id)+"/stop", nil, nil)
}

func jobPath(id string) string { return "/api/jobs/" + url.PathEscape(id) }

// EnsurePackage returns the URI of the package with the given content digest. If
// the cluster lacks it, EnsurePackage uploads the zip archive that build returns.
// Ray keeps the package for ten minutes, and for as long as a job uses it.
func (c *Client) EnsurePackage(ctx context.Context, digest string, build func() ([]byte, error)) (uri string, err error) {
	name := "_ray_pkg_" + url.PathEscape(digest) + ".zip"
	path := "/api/packages/gcs/" + name
	err = c.call(ctx, http.MethodGet, path, nil, nil)
	if statusCode(err) == http.StatusNotFound {
		var archive []byte
		if archive, err = build(); err == nil {
			err = c.call(ctx, http.MethodPut, path, archive, nil)
		}
	}
	if err != nil {
		return "", err
	}
	return "gcs://" + name, nil
}
