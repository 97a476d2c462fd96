// Package provenance identifies the binary, image, manifest and Ray runtime environment
// of this process for the run record. Whatever it cannot determine is unknown, not an error.
package provenance

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
)

// The variables that a rendered RayJob sets.
const (
	ImageVariable    = "GOFSDP_IMAGE"
	ManifestVariable = "GOFSDP_MANIFEST_DIGEST"
	// NodeVariable is the Kubernetes node of a GPU worker.
	NodeVariable = "GOFSDP_NODE"
	// HeadKeptVariable is set on a head pod that KubeRay keeps if the job fails.
	HeadKeptVariable = "GOFSDP_HEAD_KEPT"
)

// ManifestDigest returns the digest of the RayJob that started this process.
func ManifestDigest() record.Value[string] {
	if digest := os.Getenv(ManifestVariable); digest != "" {
		return record.Known(digest)
	}
	return record.Unknown[string]("not started from a rendered RayJob")
}

// publicSetting matches the parts of a runtime environment whose values are recorded. It
// is an allowlist, because a secret can have any name.
var publicSetting = lazyregexp.New(`^(working_dir|py_modules|pip|uv|image_uri|env_vars\.(` +
	`(NCCL|FI|OFI|RDMAV|CUDA|CUBLAS|NVIDIA|OMP|LD|XDG|HF_HUB|GOFSDP|RAY_JOB_STOP)_\w+|` +
	`PATH|HF_HOME|HF_ENDPOINT|AWS_REGION|AWS_ENDPOINT_URL(_S3)?|GO(GC|DEBUG|MAXPROCS|MEMLIMIT)))$`)

// RuntimeEnv flattens the runtime environment in a Ray job's JSON configuration.
func RuntimeEnv(jobConfig string) map[string]string {
	var job struct {
		RuntimeEnv map[string]any `json:"runtime_env"`
	}
	_ = json.Unmarshal([]byte(jobConfig), &job) // the launcher has already rejected a malformed one
	variables, _ := job.RuntimeEnv["env_vars"].(map[string]any)
	for name, value := range variables {
		job.RuntimeEnv["env_vars."+name] = value
	}
	flat := map[string]string{}
	for key, value := range job.RuntimeEnv {
		switch key {
		case "env_vars", "env_vars.GOFSDP_CONFIG", "env_vars." + ManifestVariable: // recorded elsewhere
		case "config", "_ray_commit": // Ray's own bookkeeping
		default:
			flat[key] = redact.Mark
			if publicSetting.MatchString(key) {
				flat[key] = redact.Variable(key, fmt.Sprint(value))
			}
		}
	}
	return flat
}
