package deploy

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// header returns the comment at the top of a manifest.
func header(w Workload, o Options) string {
	device := "CPU rank"
	if w.GPU {
		device = "GPU rank"
	}
	lifetime := "The cluster keeps running after the job ends, until this RayJob is deleted."
	switch l := o.lifetime(w); {
	case o.RayCluster != "":
		lifetime = "The job runs on the existing cluster " + o.RayCluster + "."
	case l == deleteWorkers:
		lifetime = "The workers are deleted when the job ends. The head keeps the results until this RayJob is deleted."
	case l == deleteClusterIfSuccess:
		lifetime = "The cluster is deleted once the results are on S3. After a failure, the head stays until this RayJob is deleted."
	case l == deleteCluster:
		lifetime = "The cluster is deleted when the job ends. The results stay on " + storageName(w, o) + "."
	}
	return fmt.Sprintf("# Rendered by gofsdp deploy render: %s on %s.\n# %s\n",
		text.Count(w.Nodes*w.RanksPerNode, device), text.Count(w.Nodes, "worker pod"), lifetime)
}

// storageName names durable storage.
func storageName(w Workload, o Options) string {
	if isS3(w.StoragePath) {
		return "S3"
	}
	return "the claim " + o.VolumeClaim
}

// releaseAdvice is the end of a warning about a cluster that is kept after the job.
func releaseAdvice(w Workload, o Options) string {
	const goal = "; to free the workers when the job ends"
	remedies := text.Remedies("put the results on --volume-claim or s3://", "pass --release-workers, which needs KubeRay 1.6")
	var omit string
	switch {
	case o.RayCluster != "":
		omit = ", omit --ray-cluster"
	case o.KeepCluster:
		omit = ", omit --keep-cluster"
	default:
		return goal + remedies
	}
	if o.durable(w) || o.ReleaseWorkers {
		return goal + omit
	}
	return goal + omit + " and" + remedies
}

func storageWarnings(w Workload, o Options) (warnings []string) {
	if isS3(w.StoragePath) && o.ServiceAccount == "" && o.RayCluster == "" {
		warnings = append(warnings, "the pods need credentials for run.storage_path; pass --service-account with an IAM role that can write there")
	}
	if o.ActiveDeadline > 0 && o.lifetime(w) == keepCluster && !o.Attended {
		warnings = append(warnings, "at --active-deadline KubeRay fails the RayJob but does not stop the training, because the cluster is kept"+releaseAdvice(w, o))
	}
	if retries := o.backoffLimit(w); o.ActiveDeadline > 0 && retries > 0 {
		warnings = append(warnings, fmt.Sprintf("KubeRay restarts --active-deadline at each retry, so the job may run for up to %.4g hours in all; to lower that, pass a smaller --backoff-limit than %d",
			o.ActiveDeadline.Hours()*(float64(retries)+1), retries))
	}
	cost := "the cluster keeps running, and costing money, until you delete the RayJob"
	fix := releaseAdvice(w, o)
	if o.lifetime(w) == deleteWorkers {
		cost, fix = "the head keeps running, and costing money, until you delete the RayJob", ""
	}
	switch {
	case o.Attended:
	case o.KeepCluster && o.durable(w):
		warnings = append(warnings, cost)
	case o.durable(w):
	case o.RayCluster != "":
		warnings = append(warnings, fmt.Sprintf("unless %s is on a persistent volume, the results last only as long as the head pod of %s", w.StoragePath, o.RayCluster))
	case o.VolumeClaim == "":
		warnings = append(warnings, "the results will exist only on the head pod, so "+cost+fix)
	default:
		warnings = append(warnings, fmt.Sprintf("run.storage_path %s is outside the volume at %s, so the results will exist only on the head pod and %s", w.StoragePath, o.mountPath(), cost))
	}
	return warnings
}

// instructions returns shell commands. Names have been validated and need no quoting.
func instructions(w Workload, o Options) string {
	var out strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&out, format+"\n", args...) }
	job, owned := o.Name+" -n "+o.Namespace, "the RayJob and its cluster"
	if o.RayCluster != "" {
		owned = "the RayJob"
	} else {
		line("# %s\n", describeDisk(w, o))
	}
	if o.Package != "" && len(w.RelativePaths) > 0 {
		line("# The config has relative paths, so build the package with: gofsdp deploy package --working-dir .\n")
	}
	if o.interactive() {
		line("# After kubectl apply, upload the binary and the inputs, and follow the run. Nothing trains until then:")
		line("gofsdp deploy run %s", cmp.Or(text.ShellJoin(o.Arguments...), "CONFIG --name "+job))
	} else {
		line("# After kubectl apply, the job starts by itself. Check on it with:")
		line("gofsdp deploy status %s", job)
	}
	if o.resumable(w) && w.RunName != "" {
		line("\n# If the job is retried or created again, it resumes %q.", strings.TrimSuffix(w.StoragePath, "/")+"/"+w.RunName)
		line("# To train again from step 0, set another run.name.")
	}
	switch {
	case o.lifetime(w) == deleteClusterIfSuccess && !o.interactive():
		line("\n# The results go to %s. If the job fails, its head stays; fetch what S3 lacks, then delete %s:", text.ShellJoin(w.StoragePath), owned)
		line("gofsdp deploy fetch %s && gofsdp deploy delete %[1]s", job)
	case o.lifetime(w) == deleteCluster:
		line("\n# The cluster is deleted when the job ends. The results stay in %s on %s.", text.ShellJoin(w.StoragePath), storageName(w, o))
	case o.interactive(): // deploy run fetches and deletes
	case isS3(w.StoragePath):
		line("\n# The results are in %s. When the job has ended, delete %s:", text.ShellJoin(w.StoragePath), owned)
		line("gofsdp deploy delete %s", job)
	default: // one && chain, so that pasting it cannot lose results
		line("\n# When the job has ended, fetch the results into runs/, then delete %s:", owned)
		line("gofsdp deploy fetch %s && gofsdp deploy delete %[1]s", job)
	}
	return out.String()
}
