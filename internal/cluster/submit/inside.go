package submit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/ray"
)

// StorageRoot is where a relative run.storage_path resolves under Ray. It is on
// the volume that Ray pods mount, outside the working directory that Ray deletes.
const StorageRoot = "/tmp/ray/gofsdp"

const jobConfigVariable = "RAY_JOB_CONFIG_JSON_ENV_VAR"

// currentJob is what Ray tells an entrypoint about its own job.
type currentJob struct {
	RuntimeEnv ray.RuntimeEnv `json:"runtime_env"`
	Metadata   struct {
		ID string `json:"job_submission_id"`
	}
}

func readCurrentJob() (job currentJob, err error) {
	if err := json.Unmarshal([]byte(os.Getenv(jobConfigVariable)), &job); err != nil || job.Metadata.ID == "" {
		return job, exit.User(errors.New("gofsdp launch runs only as the entrypoint of a Ray job; use gofsdp submit to start one, or gofsdp train on this machine"))
	}
	return job, nil
}

// connect finds the dashboard that knows the job. Ray does not tell a job that address.
func (j currentJob) connect(ctx context.Context, address string) (*ray.Client, error) {
	candidates := []string{address}
	if address == "" {
		// Outside Kubernetes the dashboard listens on loopback only by default.
		candidates = append(candidates, "127.0.0.1")
	}
	var first error
	for _, candidate := range candidates {
		c, err := Connect(candidate)
		if err != nil {
			return nil, err
		}
		c.HTTP = OptionalToken(&http.Transport{}) // a pod's HTTP_PROXY is for outside traffic
		switch _, err = c.Job(ctx, j.Metadata.ID); {
		case err == nil || ctx.Err() != nil:
			return c, ctx.Err()
		case unauthorized(err):
			return nil, cmp.Or(probe(ctx, c), err)
		case first == nil:
			first = fmt.Errorf("the launcher cannot reach the Ray dashboard at %s: %v; give its address inside the cluster with gofsdp launch --address URL or gofsdp submit --env %s=URL", c.Address, err, addressVariable)
		}
	}
	return nil, exit.User(first)
}

// entrypoint returns the command that runs program with args on another
// node: from the job's working directory dir if it came with it, and otherwise
// from the same path on the image or a volume.
func (j currentJob) entrypoint(program, dir string, args ...string) string {
	if rel, err := filepath.Rel(dir, program); err == nil && filepath.IsLocal(rel) && j.RuntimeEnv.WorkingDir != "" {
		return uploadedCommand(append([]string{"./" + rel}, args...)...)
	}
	return "exec " + text.ShellJoin(append([]string{program}, args...)...)
}

// printLocation says where the run directory is and how to copy it out of the cluster. The copy
// of a finished run leaves out its checkpoints, each of which is several times the model's size.
func printLocation(out io.Writer, dir string, shared, finished bool) {
	local := "./" + filepath.Base(dir)
	if store.IsURI(dir) { // by default, aws keeps an older file of the same size, such as the weights of an earlier step
		fmt.Fprintf(out, text.ResultsPrefix+"%s\n"+text.CopyPrefix+"%s\n", dir,
			text.ShellJoin("aws", "s3", "sync", "--exact-timestamps", "--exclude", checkpoints, dir, local))
		return
	}
	results, hasCheckpoints := withoutCheckpoints(dir)
	partial := finished && hasCheckpoints
	host, _ := os.Hostname()
	command := text.ShellJoin("scp", "-r", host+":"+dir, ".") // with local as the target, a second copy would go inside the first
	if partial {
		command = text.ShellJoin("rsync", "-a", "--exclude", "/"+checkpoints, host+":"+dir+"/", local)
	}
	if os.Getenv("KUBERNETES_SERVICE_HOST") != "" {
		host = cmp.Or(os.Getenv("RAY_CLOUD_INSTANCE_ID"), host)
		source := path.Join(podNamespace(), host) + ":" + dir
		command = text.ShellJoin("kubectl", "cp", "--retries=10", source, local)
		if partial { // kubectl cp takes one source and no exclusions
			command = fmt.Sprintf("mkdir -p %[3]s && for f in %[1]s; do kubectl cp --retries=10 %[2]s/\"$f\" %[3]s/\"$f\"; done", text.ShellJoin(results...), text.ShellJoin(source), text.ShellJoin(local))
		}
	}
	where := " on " + host + " (copy them before you delete the cluster)"
	if shared {
		where = " (visible on all nodes)"
	}
	if partial {
		where += "; the copy leaves out " + checkpoints
	}
	fmt.Fprintf(out, text.ResultsPrefix+"%s%s\n"+text.CopyPrefix+"%s\n", dir, where, command)
}

// checkpoints matches the names of a run's checkpoints.
const checkpoints = "checkpoint_*"

// withoutCheckpoints returns the other names in a run directory.
func withoutCheckpoints(dir string) (names []string, hasCheckpoints bool) {
	entries, _ := os.ReadDir(dir) // an unreadable one is copied whole
	for _, e := range entries {
		if match, _ := path.Match(checkpoints, e.Name()); match {
			hasCheckpoints = true
		} else {
			names = append(names, e.Name())
		}
	}
	return names, hasCheckpoints
}

func podNamespace() string {
	if namespace := os.Getenv("RAY_CLUSTER_NAMESPACE"); namespace != "" { // KubeRay 1.6 and later
		return namespace
	}
	namespace, _ := os.ReadFile("/var/run/secrets/kubernetes.io/serviceaccount/namespace")
	return strings.TrimSpace(string(namespace))
}
