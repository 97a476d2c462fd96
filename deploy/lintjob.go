package deploy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
)

const secretFix = "store it in a Secret and refer to it with valueFrom.secretKeyRef in the pods' env"

func (o *object) checkMetadata() {
	switch version := lookup(o.node, "apiVersion").Value; version {
	case rayv1.GroupVersion.String():
	case "ray.io/v1alpha1":
		o.warn("schema", "apiVersion", "ray.io/v1alpha1 is deprecated", "use ray.io/v1")
	default:
		o.fail("schema", "apiVersion", fmt.Sprintf("apiVersion %q has no %s", version, o.kind), "use ray.io/v1")
	}
	o.checkObjectMeta("metadata", o.meta)
	limit := maxClusterName
	if o.job != nil {
		limit = maxJobName
	}
	name := o.meta.Name
	if generated := name == "" && o.meta.GenerateName != ""; !generated && (len(name) > limit || len(validation.IsDNS1035Label(name)) > 0) {
		o.fail("schema", "metadata.name", fmt.Sprintf("KubeRay rejects the name %q", name),
			fmt.Sprintf("use at most %d lowercase letters, digits and inner hyphens, starting with a letter", limit))
	}
}

// checkJob applies the rules for a RayJob's own fields. w is nil if the run is unknown.
func (o *object) checkJob(w *Workload) {
	if o.cluster == nil && o.job.ClusterSelector[clusterLabel] == "" {
		o.fail("schema", "spec.clusterSelector", "the RayJob has no cluster", "add rayClusterSpec, or clusterSelector with the key "+clusterLabel)
	}
	o.checkOptionalName("spec.clusterSelector."+clusterLabel, "cluster name", o.job.ClusterSelector[clusterLabel], objectName)
	if t := o.job.SubmitterPodTemplate; t != nil {
		o.checkPod("spec.submitterPodTemplate", *t)
		o.checkResources("the submitter", "spec.submitterPodTemplate.spec", t.Spec)
	}
	o.checkLimits()
	o.checkSubmissionMode()
	o.checkRuntimeEnv()
	o.checkPip()
	o.checkEntrypoint()
	o.checkShutdown()
	o.checkResults(w)
	o.checkRetries(w)
	for name, value := range o.runtimeEnv.EnvVars {
		if redact.IsCredential(name, value) {
			o.fail("secret", "spec.runtimeEnvYAML", name+" holds a credential that every dashboard user can read", secretFix)
		}
		o.checkEFAVariable("spec.runtimeEnvYAML", name, value, w != nil && w.RequireEFA)
	}
	if redact.HasCredential(o.runtimeEnv.WorkingDir) {
		o.fail("secret", "spec.runtimeEnvYAML", "working_dir contains credentials or a signature", "use an s3:// URL and a service account")
	}
}

// checkLimits finds the numbers for which KubeRay never starts the job.
func (o *object) checkLimits() {
	for _, f := range []struct {
		name         string
		value, least int32
	}{
		{"activeDeadlineSeconds", valueOr(o.job.ActiveDeadlineSeconds, 1), 1},
		{"backoffLimit", valueOr(o.job.BackoffLimit, 0), 0},
		{"ttlSecondsAfterFinished", o.job.TTLSecondsAfterFinished, 0},
	} {
		if f.value < f.least {
			o.fail("schema", "spec."+f.name, fmt.Sprintf("KubeRay rejects %s %d", f.name, f.value),
				fmt.Sprintf("use %d or more, or remove it", f.least))
		}
	}
	if len(o.job.ClusterSelector) > 0 && o.job.Suspend {
		o.fail("shutdown", "spec.suspend", "KubeRay cannot suspend a job on an existing cluster", "remove suspend")
	}
}

func (o *object) checkSubmissionMode() {
	const rule, at = "submission-mode", "spec.submissionMode"
	switch mode := o.job.SubmissionMode; mode {
	case "", rayv1.K8sJobMode, rayv1.HTTPMode:
	case rayv1.InteractiveMode:
		if valueOr(o.job.BackoffLimit, 0) > 0 {
			o.fail(rule, "spec.backoffLimit", "InteractiveMode does not support retries", "remove backoffLimit")
		}
		if o.meta.Labels[queueLabel] != "" {
			o.fail(rule, at, "Kueue's preemption deletes the cluster and the submitted job, and in InteractiveMode nothing submits it again", "use HTTPMode with an entrypoint", "remove the queue label")
		}
	case rayv1.SidecarMode:
		o.warn(rule, at, "SidecarMode needs KubeRay 1.5; version 1.4 never submits the job", "use HTTPMode unless your operator is newer")
		o.checkSidecar()
	default:
		o.fail(rule, at, fmt.Sprintf("submissionMode %q is invalid: the cluster would start, but the job would never be submitted", mode),
			"use HTTPMode, SidecarMode, K8sJobMode or InteractiveMode")
	}
}

// checkSidecar finds the fields that KubeRay rejects in SidecarMode.
func (o *object) checkSidecar() {
	restarts := o.cluster != nil && cmp.Or(o.groups()[0].pod.RestartPolicy, corev1.RestartPolicyNever) != corev1.RestartPolicyNever
	for at, set := range map[string]bool{
		"spec.clusterSelector":      len(o.job.ClusterSelector) > 0,
		"spec.submitterPodTemplate": o.job.SubmitterPodTemplate != nil,
		"spec.submitterConfig":      o.job.SubmitterConfig != nil,
		"spec.rayClusterSpec.headGroupSpec.template.spec.restartPolicy": restarts,
	} {
		name := at[strings.LastIndex(at, ".")+1:]
		if set {
			o.fail("submission-mode", at, "SidecarMode does not support this "+name, "remove it, or use HTTPMode")
		}
	}
}

var shellExpansion = lazyregexp.New("`|\\$[({A-Za-z_]")

func (o *object) checkEntrypoint() {
	const rule, at = "entrypoint", "spec.entrypoint"
	mode := cmp.Or(o.job.SubmissionMode, rayv1.K8sJobMode)
	submitter := valueOr(o.job.SubmitterPodTemplate, corev1.PodTemplateSpec{}).Spec.Containers
	if mode == rayv1.InteractiveMode || len(submitter) > 0 && len(submitter[0].Command) > 0 {
		return // the operator does not use the entrypoint
	}
	// These modes paste the job into the submitter's bash command line.
	pasted := mode == rayv1.K8sJobMode || mode == rayv1.SidecarMode
	entrypoint := strings.TrimSpace(o.job.Entrypoint)
	switch special, balanced := scanShell(entrypoint); {
	case entrypoint == "":
		o.fail(rule, at, "the RayJob has no entrypoint", "set one, or use InteractiveMode")
	case !balanced:
		o.fail(rule, at, "the entrypoint has an unclosed quote or a trailing backslash", "close the quote or remove the backslash")
	case special != "" && pasted:
		o.fail(rule, at, fmt.Sprintf("%s pastes the entrypoint into a shell, so %q takes effect in the submitter pod instead of the job", mode, special),
			"use one plain command", "set submissionMode: HTTPMode")
	case special != "":
		o.warn(rule, at, fmt.Sprintf("the head's shell interprets %q in the entrypoint", special), "put it in single quotes if it is meant as text")
	}
	for name, value := range o.runtimeEnv.EnvVars {
		if pasted && shellExpansion.MatchString(value) {
			o.warn(rule, "spec.runtimeEnvYAML", fmt.Sprintf("%s expands the value of %s in the submitter pod's shell", mode, name), "use submissionMode: HTTPMode")
		}
	}
}

// scanShell returns the first operator or expansion that a shell would interpret in a
// command, and whether all quotes are closed.
func scanShell(command string) (special string, balanced bool) {
	var quote rune
	escaped := false
	comment := false
	previous := ' '
	for _, r := range command {
		switch {
		case comment:
			comment = r != '\n'
		case escaped:
			escaped = false
		case r == quote:
			quote = 0
		case quote == '\'':
		case r == '\\':
			escaped = true
		case quote == 0 && (r == '\'' || r == '"'):
			quote = r
		case quote == 0 && r == '#' && strings.ContainsRune(" \t\n", previous):
			comment, special = true, cmp.Or(special, "#")
		case r == '$' || r == '`' || quote == 0 && strings.ContainsRune(";&|<>()\n", r):
			special = cmp.Or(special, string(r))
		}
		previous = r
	}
	return special, quote == 0 && !escaped
}

// checkShutdown finds the settings that are only valid if the cluster is deleted.
func (o *object) checkShutdown() {
	for _, s := range []struct {
		name, at string
		set      bool
	}{
		{"Kueue's queue label", "metadata.labels." + queueLabel, o.meta.Labels[queueLabel] != ""},
		{"suspend", "spec.suspend", o.job.Suspend},
		{"ttlSecondsAfterFinished", "spec.ttlSecondsAfterFinished", o.job.TTLSecondsAfterFinished > 0},
	} {
		if s.set && !o.job.ShutdownAfterJobFinishes {
			o.fail("shutdown", s.at, s.name+" requires shutdownAfterJobFinishes", "store the results on a volume claim and set shutdownAfterJobFinishes: true", "remove "+s.name)
		}
	}
}

func (o *object) checkResults(w *Workload) {
	field := o.deletionField()
	if field == "" || o.cluster == nil || len(o.job.ClusterSelector) > 0 {
		return
	}
	// The launcher runs on the head and collects the results there.
	head := o.groups()[0]
	at := "spec." + field
	fixes := []string{"write the results to s3:// or a volume claim that all pods mount", "remove " + field}
	switch {
	case w != nil:
		if !head.durable(w.StoragePath) {
			o.fail("results", at, fmt.Sprintf("%s deletes the results: run.storage_path %q is not on a persistent volume of the head", field, w.StoragePath), fixes...)
		}
	case !slices.ContainsFunc(head.container.VolumeMounts, func(m corev1.VolumeMount) bool { return head.durable(m.MountPath) }):
		fixes = append(fixes, "pass --config if the results already go to S3")
		// Another program may upload its results itself.
		o.report(errorIf(strings.Contains(o.job.Entrypoint, "gofsdp")), "results", at, field+" deletes the cluster, and the head has no persistent volume for results", fixes...)
	case strings.Contains(o.job.Entrypoint, "gofsdp"):
		o.warn("results", at, field+" deletes the results unless run.storage_path is on the persistent volume", "pass --config to check it")
	}
}

// deletionField returns the field that makes KubeRay delete the head pod, or "".
func (o *object) deletionField() string {
	if o.job.ShutdownAfterJobFinishes {
		return "shutdownAfterJobFinishes"
	}
	// The form of these fields differs between KubeRay releases; the policy names do not.
	for _, field := range []string{"deletionPolicy", "deletionStrategy"} {
		if deletesHead(lookup(o.node, "spec", field)) {
			return field
		}
	}
	return ""
}

func deletesHead(n *yaml.Node) bool {
	return n.Value == "DeleteCluster" || n.Value == "DeleteSelf" || slices.ContainsFunc(n.Content, deletesHead)
}

func errorIf(certain bool) Severity {
	if certain {
		return SeverityError
	}
	return SeverityWarning
}
