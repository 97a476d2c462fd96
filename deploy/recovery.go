package deploy

import (
	"crypto/sha256"
	_ "embed"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// preStopScript runs before a pod stops, because Ray kills its jobs without a signal. It
// searches /proc, since the binary's path is unknown and the image may lack pgrep. SIGTERM
// would kill a launcher that is already stopping because its RayJob was deleted. The script's
// optional argument replaces /proc, for tests.
//
//go:embed prestop.sh
var preStopScript string

const (
	defaultBackoffLimit = 2
	minGraceSeconds     = 600
	// assumedWriteRate, in bytes per second, is a little below a default gp3 volume's.
	assumedWriteRate = 100e6
)

// saveSeconds estimates the time from an eviction to its committed checkpoint: the
// current step, a save that is already in progress, and the new one.
func (w Workload) saveSeconds() int64 { return 60 + 2*w.CheckpointBytes/assumedWriteRate }

// graceSeconds is the time that a stopping run gets, including its export.
func (w Workload) graceSeconds() int64 { return max(minGraceSeconds, w.saveSeconds()*6/5) }

// resumable reports whether KubeRay can submit the job again and the job then finds its
// checkpoints.
func (o Options) resumable(w Workload) bool {
	return w.Checkpoints && o.durable(w) && !o.interactive()
}

// RunName returns the run.name that the workload's config should have. A job that KubeRay
// can resubmit needs one to resume. The default depends on the config and the package, so
// that a changed job starts a new run.
func (o Options) RunName(w Workload) string {
	if w.RunName != "" || !o.resumable(w) {
		return w.RunName
	}
	o = o.withDefaults()
	return fmt.Sprintf("%s-%.4x", o.Name, sha256.Sum256([]byte(o.Namespace+"\n"+o.Package+"\n"+w.Config)))
}

// canRetry reports whether the RayJob gets a backoffLimit. KubeRay 1.6 rejects one on an
// existing cluster.
func (o Options) canRetry(w Workload) bool {
	return o.resumable(w) && w.RunName != "" && o.RayCluster == ""
}

func (o Options) validateRetries(p *problems, w Workload) {
	switch limit := valueOr(o.BackoffLimit, 0); {
	case limit < 0:
		p.add("--backoff-limit", "must be 0 or more, got %d", limit)
	case limit > 0 && !o.canRetry(w):
		p.add("--backoff-limit", "a retry needs --package or --binary-path, checkpoints on --volume-claim or s3://, and no --ray-cluster")
	}
}

// validateSubmission checks the options that decide who submits the job, and until when.
func (o Options) validateSubmission(p *problems, w Workload) {
	if o.Queue != "" && o.interactive() {
		p.add("--queue", "Kueue's preemption deletes the cluster and its upload, and nothing would submit the job again; add --package or --binary-path")
	}
	if o.Sidecar && o.interactive() {
		p.add("--sidecar", "needs --package or --binary-path")
	}
	// KubeRay quotes the job for bash with strconv.Quote, whose escapes for these
	// characters are not all valid JSON.
	if o.Sidecar && strings.ContainsFunc(w.Config+o.Package, func(r rune) bool { return r != '\n' && !strconv.IsPrint(r) }) {
		p.add("--sidecar", "cannot pass on the unprintable characters in the config or --package; write them as escapes")
	}
	if d := o.ActiveDeadline; d != 0 && (d < time.Second || d > math.MaxInt32*time.Second) {
		p.add("--active-deadline", "must be between 1s and 68 years, got %s", d)
	}
}

// checkRetries checks that a RayJob's retries resume its run.
func (o *object) checkRetries(w *Workload) {
	const rule, at = "retries", "spec.backoffLimit"
	if w == nil || o.cluster == nil || o.job.SubmissionMode == rayv1.InteractiveMode {
		return
	}
	switch durable := o.groups()[0].durable(w.StoragePath); {
	case o.job.BackoffLimit == nil && durable && w.Checkpoints:
		o.warn(rule, at, "without backoffLimit, the job fails if its head pod is evicted", "set backoffLimit and run.name", "set backoffLimit: 0 for no retries")
	case valueOr(o.job.BackoffLimit, 0) == 0:
	case !durable:
		o.warn(rule, at, fmt.Sprintf("a retry starts from step 0: run.storage_path %q is deleted with the cluster", w.StoragePath), "use s3:// or a volume claim that all pods mount")
	case w.RunName == "":
		o.warn(rule, at, "a retry starts a new run from step 0, because the run has no name", "set run.name")
	case !w.Checkpoints:
		o.warn(rule, at, "a retry cannot resume, because run.checkpoint.every is off", "turn checkpoints on", "remove backoffLimit")
	}
}

// checkEviction checks that a pod of the group lets the run save before it stops.
func (o *object) checkEviction(g group, w Workload) {
	if !w.Checkpoints || g.head && !g.durable(w.StoragePath) {
		return
	}
	if !g.head && selectsSpot(g.pod) && g.template.Annotations[doNotDisrupt] == "true" {
		o.warn("eviction", g.path+".template.metadata.annotations", "Karpenter does not evict "+g.name+" before a Spot interruption, so no checkpoint is saved", "remove the annotation "+doNotDisrupt)
	}
	hook := valueOr(valueOr(g.container.Lifecycle, corev1.Lifecycle{}).PreStop, corev1.LifecycleHandler{}).Exec
	switch grace := valueOr(g.pod.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds); {
	case hook == nil || !strings.Contains(strings.Join(hook.Command, " "), "USR1"):
		o.warn("eviction", g.field("lifecycle"), g.name+" has no preStop hook that sends SIGUSR1 to gofsdp, so an eviction saves no checkpoint",
			"copy lifecycle and terminationGracePeriodSeconds from the output of gofsdp deploy render")
	case grace < w.saveSeconds():
		o.warn("eviction", g.path+".template.spec.terminationGracePeriodSeconds",
			fmt.Sprintf("%s has a grace period of %d s, but finishing a step and saving at %s/s can take %d s", g.name, grace, text.Bytes(assumedWriteRate), w.saveSeconds()),
			fmt.Sprintf("set terminationGracePeriodSeconds to %d", w.graceSeconds()))
	}
}
