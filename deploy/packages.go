package deploy

import (
	"fmt"
	"slices"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/internal/base/redact"
)

// virtualenvDisk is an allowance for the copy that Ray makes of the image's virtual environment, in which
// it installs a job's packages. That of AWS's image has PyTorch and NVIDIA's libraries.
const virtualenvDisk = 8 << 30

// packageBytes returns the space that installing the workload's packages takes on each pod.
func (w Workload) packageBytes() int64 {
	if len(w.Pip) == 0 {
		return 0
	}
	return virtualenvDisk
}

// pip returns that field of the job's runtime environment, or nil. A sidecar's shell would expand the
// variable in a wheel's path, so then only the agents get the packages, from the launcher.
func (o Options) pip(w Workload) any {
	if len(w.Pip) == 0 || o.Sidecar && slices.ContainsFunc(w.Pip, shellExpansion.MatchString) {
		return nil
	}
	return w.Pip
}

// checkPip finds credentials in a job's pip field, and variables that would not reach pip.
func (o *object) checkPip() {
	const at = "spec.runtimeEnvYAML"
	pip, mode := fmt.Sprint(o.runtimeEnv.Pip), o.job.SubmissionMode
	if redact.HasCredential(pip) {
		o.fail("secret", at, "pip contains a credential that every dashboard user can read", "put it in a Secret, as PIP_INDEX_URL in the pods' env")
	}
	if strings.Contains(pip, "${") && mode != rayv1.HTTPMode && mode != rayv1.InteractiveMode {
		o.warn("runtime-env", at, "the submitter's shell expands the variables in pip before Ray sees them", "use submissionMode: HTTPMode")
	}
}
