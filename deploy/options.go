package deploy

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
)

const (
	defaultNamespace = "ray-train"
	defaultMountPath = "/fsx"
	headNodeLabel    = "role=system"
	workerNodeLabel  = "role=gpu-worker"
	anyNode          = "none"

	rayTempDir = "/tmp/ray"
	shmDir     = "/dev/shm"
	// memoryCacheDir is a worker's Hub cache if that is in RAM.
	memoryCacheDir = "/tmp/hub-cache"
	// headResultsDir is where the launcher puts a relative storage path: on the head's
	// emptyDir, which survives a container restart.
	headResultsDir = rayTempDir + "/gofsdp"

	// KubeRay's limits on name lengths.
	maxJobName     = 47
	maxClusterName = 53
)

// Options are the Kubernetes settings of a RayJob. Zero values select the defaults,
// which follow AWS's published Ray Train example. Errors name a field by its flag in
// "gofsdp deploy render".
type Options struct {
	Name      string // of the RayJob; default "gofsdp"
	Namespace string

	// Package is the zip with the binary: a URL, or an absolute path in the pods.
	// BinaryPath is the absolute path of the binary itself. With neither, the RayJob
	// uses InteractiveMode and waits for "gofsdp submit".
	Package    string
	BinaryPath string
	// Sidecar submits the job from the head pod (SidecarMode, KubeRay 1.5 and later).
	Sidecar bool

	ActiveDeadline time.Duration // after which KubeRay fails the job; 0 for none

	// Arguments are those of "gofsdp deploy render", for [Manifest.Instructions] to repeat.
	Arguments []string
	// Attended means that the caller applies the manifest unchanged, fetches the results
	// and deletes the cluster, so that warnings about its lifetime are left out.
	Attended bool

	// RayCluster names an existing cluster to run on. It excludes all fields below.
	RayCluster string

	Image          string // a reference, or "sha256:..." for a digest of the default image
	RayVersion     string
	ServiceAccount string
	HFTokenSecret  string   // Secret with the key HF_TOKEN
	MLflowSecret   string   // Secret whose keys become the head's environment
	Env            []string // NAME=VALUE, for all pods

	// Ray requires a token unless NoTokenAuth is set. By default the manifest has its own, and a proxy for the
	// operator. With TokenAuth, KubeRay 1.5.1 and later manage the token instead.
	TokenAuth   bool
	NoTokenAuth bool

	NetworkPolicy bool     // add a NetworkPolicy that admits only the job's pods and the operator
	AllowFrom     []string // CIDRs and namespaces that the NetworkPolicy also admits

	VolumeClaim string // ReadWriteMany claim that all pods mount
	MountPath   string
	KeepCluster bool   // keep the cluster after the job even with durable storage
	Queue       string // Kueue's LocalQueue

	// ReleaseWorkers makes KubeRay 1.6 and later delete the workers when the job ends, or has
	// not started after 30 minutes, even if the head must keep the results.
	ReleaseWorkers bool

	BackoffLimit *int32 // retries on a new cluster; default 2 where a retry can resume the run

	WorkerCPU          string
	WorkerMemory       string
	HeadDisk           string // ephemeral-storage request; default from the workload, "0" for none
	WorkerDisk         string
	EFA                *int   // adapters per worker; default from the instance type, for GPUs on several nodes
	HeadNodeSelector   string // KEY=VALUE,... or "none"
	WorkerNodeSelector string
	Tolerations        []string // KEY[=VALUE][:EFFECT], for all pods

	// Spot means that the workers may get Spot nodes even if their node selector does not say so.
	Spot bool
}

func (o Options) withDefaults() Options {
	o.Name, o.Namespace = cmp.Or(o.Name, "gofsdp"), cmp.Or(o.Namespace, defaultNamespace)
	return o
}

// StoragePath returns the path in the pods for a configured storage path. A relative
// path goes on the volume claim if there is one, and on the head pod otherwise.
func (o Options) StoragePath(configured string) string {
	switch {
	case isS3(configured):
		return configured
	case path.IsAbs(configured):
		return path.Clean(configured)
	case o.VolumeClaim != "":
		return path.Join(o.mountPath(), configured)
	}
	return path.Join(headResultsDir, configured)
}

func (o Options) mountPath() string { return path.Clean(cmp.Or(o.MountPath, defaultMountPath)) }

func (o Options) interactive() bool { return o.Package == "" && o.BinaryPath == "" }

// onVolume reports whether a path is on the volume claim.
func (o Options) onVolume(p string) bool { return o.VolumeClaim != "" && within(p, o.mountPath()) }

func isS3(p string) bool { return strings.HasPrefix(p, "s3://") }

// durable reports whether the results outlive the cluster.
func (o Options) durable(w Workload) bool { return isS3(w.StoragePath) || o.onVolume(w.StoragePath) }

func (o Options) image() string {
	if digest := strings.TrimPrefix(o.Image, "@"); strings.HasPrefix(digest, "sha256:") {
		repository, _, _ := strings.Cut(awsImage, ":")
		return repository + "@" + digest
	}
	return cmp.Or(o.Image, defaultImage)
}

func (o Options) rayVersion() string {
	return cmp.Or(o.RayVersion, rayVersionOf(o.image()), awsRayVersion)
}

// within reports whether p is dir or lies below it.
func within(p, dir string) bool {
	return strings.HasPrefix(path.Clean(p)+"/", strings.TrimSuffix(path.Clean(dir), "/")+"/")
}

func parseNodeSelector(s string) (map[string]string, error) {
	if s == anyNode {
		return nil, nil
	}
	return labels.ConvertSelectorToLabelsMap(s)
}

// problems collects errors, each under the name of a flag or config key.
type problems []error

func (p *problems) add(name, format string, args ...any) {
	*p = append(*p, fmt.Errorf("%s: %s", name, fmt.Sprintf(format, args...)))
}

// validate returns all problems with the options and the workload.
func (o Options) validate(w Workload) error {
	var p problems
	o.validateNames(&p)
	o.validateBinary(&p, w)
	if o.RayCluster != "" {
		o.validateExistingCluster(&p)
	} else {
		o.validatePods(&p)
		o.validateStorage(&p, w)
		o.validateAccess(&p)
		o.validateToken(&p)
		o.validateLifetime(&p)
	}
	o.validateRetries(&p, w)
	o.validateSubmission(&p, w)
	w.validate(&p)
	return errors.Join(p...)
}

func (w Workload) validate(p *problems) {
	// Linux limits one environment variable to 128 KiB, and Ray passes the config on
	// inside others, escaped as JSON.
	const maxConfig = 32 << 10
	switch {
	case len(w.Config) > maxConfig:
		p.add("config", "has %d bytes, and a manifest carries at most %d; replace long file lists with a directory or a glob", len(w.Config), maxConfig)
	case strings.ContainsAny(w.Config, "$`"):
		p.add("config", "contains $ or `, which Ray would expand; escape them as \\x24 and \\x60")
	}
	key := ""
	for line := range strings.Lines(w.Config) {
		if line = strings.TrimSpace(line); !strings.HasPrefix(line, "- ") {
			key, _, _ = strings.Cut(line, ":")
		}
		if redact.HasCredential(line) {
			p.add("config", "the value of %q contains a credential, which must not be written into a manifest; remove it", key)
		}
	}
	for _, file := range w.RelativePaths {
		if within(file, "..") {
			p.add("config", "%q is outside the working directory, so the pods would not have it; move it below the current directory", file)
		}
	}
	if w.Nodes < 1 || w.RanksPerNode < 1 {
		p.add("scaling", "needs at least one node and one rank per node")
	}
	if !path.IsAbs(w.StoragePath) && !isS3(w.StoragePath) ||
		!utf8.ValidString(w.StoragePath) || strings.ContainsFunc(w.StoragePath, unicode.IsControl) {
		p.add("run.storage_path", "%q must be an absolute path or an s3:// URI, without control characters", w.StoragePath)
	}
}

func (o Options) validateNames(p *problems) {
	for _, n := range []struct {
		flag, value string
		check       func(string) []string
		max         int
	}{
		{"--name", o.Name, validation.IsDNS1035Label, maxJobName},
		{"--namespace", o.Namespace, validation.IsDNS1123Label, 63},
		{"--ray-cluster", o.RayCluster, validation.IsDNS1035Label, maxClusterName},
		{"--service-account", o.ServiceAccount, validation.IsDNS1123Subdomain, 253},
		{"--volume-claim", o.VolumeClaim, validation.IsDNS1123Subdomain, 253},
		{"--queue", o.Queue, validation.IsDNS1123Subdomain, 63},
	} {
		if n.value != "" && (len(n.value) > n.max || len(n.check(n.value)) > 0) {
			p.add(n.flag, "%q is not a valid name; use at most %d lowercase letters, digits and inner hyphens, starting with a letter", n.value, n.max)
		}
	}
	// The value is not echoed: it may be the token itself.
	if o.HFTokenSecret != "" && len(validation.IsDNS1123Subdomain(o.HFTokenSecret)) > 0 {
		p.add("--hf-token-secret", "expected the name of a Secret, not a token; create one with: kubectl create secret generic hf-token --from-literal=HF_TOKEN=...")
	}
	if o.MLflowSecret != "" && len(validation.IsDNS1123Subdomain(o.MLflowSecret)) > 0 {
		p.add("--mlflow-secret", "expected the name of a Secret; create one with: kubectl create secret generic mlflow --from-literal=MLFLOW_TRACKING_TOKEN=...")
	}
}

// plainPath matches absolute paths that need no quoting in a shell or a URL.
var plainPath = lazyregexp.New(`^/[\w./+-]+$`)

const plainPathRule = "must be an absolute path of letters, digits and . _ + - /"

func (o Options) validateBinary(p *problems, w Workload) {
	switch {
	case o.Package != "" && o.BinaryPath != "":
		p.add("--binary-path", "cannot be combined with --package, which contains the binary")
	case o.Package != "":
		if err := o.checkPackage(); err != nil {
			p.add("--package", "%v", err)
		}
	case o.BinaryPath != "":
		if err := o.checkPodPath(o.BinaryPath); err != nil {
			p.add("--binary-path", "%v", err)
		}
		if len(w.RelativePaths) > 0 {
			p.add("--binary-path", "ships no working directory, but the config has the relative path %q; use an absolute path on the volume, or --package", w.RelativePaths[0])
		}
	}
}

// checkPodPath checks the path of a file that all pods must have.
func (o Options) checkPodPath(file string) error {
	switch {
	case !plainPath.MatchString(file):
		return fmt.Errorf("%q %s", file, plainPathRule)
	case o.RayCluster == "" && o.Image == "" && !o.onVolume(file):
		return fmt.Errorf("%s is not on a volume of the pods; pass --volume-claim and a path under its --mount-path (%s)", file, o.mountPath())
	}
	return nil
}

func (o Options) packageURL() string {
	if path.IsAbs(o.Package) {
		return "file://" + o.Package
	}
	return o.Package
}

func (o Options) checkPackage() error {
	u, err := url.Parse(o.packageURL())
	switch {
	case redact.HasCredential(o.Package) || err == nil && u.User != nil:
		return errors.New("the URL contains credentials or a signature, which must not be written into a manifest; use s3:// with --service-account, or omit --package to upload from this machine")
	case err != nil || strings.ContainsAny(o.Package, " \"'`$\\<>|;()"):
		return fmt.Errorf("%q is not a valid URL; percent-encode spaces, quotes and shell characters", o.Package)
	case !slices.Contains([]string{"https", "http", "s3", "gs", "gcs", "file"}, u.Scheme) || u.Host == "" && u.Scheme != "file":
		return fmt.Errorf("the pods cannot fetch %q; pass an https:// or s3:// URL or an absolute path on the volume, or omit --package to upload from this machine", o.Package)
	case !strings.HasSuffix(u.Host+u.Path, ".zip"):
		return fmt.Errorf("%q must end in .zip; gofsdp deploy package makes the file", o.Package)
	case u.Scheme == "gcs" && o.RayCluster == "":
		return errors.New("a gcs:// package exists only in the cluster it was uploaded to; name that cluster with --ray-cluster")
	case u.Scheme == "file":
		return o.checkPodPath(u.Host + u.Path)
	}
	return nil
}

func (o Options) validateExistingCluster(p *problems) {
	var flags []string
	for flag, set := range map[string]bool{
		"--image": o.Image != "", "--ray-version": o.RayVersion != "", "--service-account": o.ServiceAccount != "",
		"--hf-token-secret": o.HFTokenSecret != "", "--mlflow-secret": o.MLflowSecret != "",
		"--env": len(o.Env) > 0, "--volume-claim": o.VolumeClaim != "",
		"--mount-path": o.MountPath != "", "--keep-cluster": o.KeepCluster, "--queue": o.Queue != "", "--release-workers": o.ReleaseWorkers,
		"--worker-cpu": o.WorkerCPU != "", "--worker-memory": o.WorkerMemory != "", "--efa": o.EFA != nil,
		"--head-node-selector": o.HeadNodeSelector != "", "--worker-node-selector": o.WorkerNodeSelector != "",
		"--head-disk": o.HeadDisk != "", "--worker-disk": o.WorkerDisk != "", "--toleration": len(o.Tolerations) > 0,
		"--spot": o.Spot, "--sidecar": o.Sidecar, "--token-auth": o.TokenAuth, "--no-token-auth": o.NoTokenAuth,
		"--network-policy": o.NetworkPolicy, "--allow-from": len(o.AllowFrom) > 0,
	} {
		if set {
			flags = append(flags, flag)
		}
	}
	slices.Sort(flags)
	if len(flags) > 0 {
		p.add("--ray-cluster", "a RayJob cannot change an existing cluster; remove %s", strings.Join(flags, ", "))
	}
}

func (o Options) validatePods(p *problems) {
	if !imageReference.MatchString(o.image()) {
		p.add("--image", "%q is not an image reference; write REPOSITORY:TAG, or sha256: and 64 hex digits", o.Image)
	}
	if fullVersion.FindString(o.RayVersion) != o.RayVersion {
		p.add("--ray-version", "%q is not a version such as %s", o.RayVersion, awsRayVersion)
	}
	for _, f := range [][2]string{{"--worker-cpu", o.WorkerCPU}, {"--worker-memory", o.WorkerMemory}} {
		if q, err := resource.ParseQuantity(f[1]); f[1] != "" && (err != nil || q.Sign() <= 0) {
			p.add(f[0], "%q is not a positive Kubernetes quantity, such as 40 for CPUs or 160Gi for memory", f[1])
		}
	}
	for _, f := range [][2]string{{"--head-disk", o.HeadDisk}, {"--worker-disk", o.WorkerDisk}} {
		if q, err := resource.ParseQuantity(f[1]); f[1] != "" && (err != nil || !q.IsZero() && q.CmpInt64(1<<20) < 0) {
			p.add(f[0], "%q is not a disk size; write a Kubernetes quantity such as 100Gi, or 0 for no request", f[1])
		}
	}
	for _, s := range o.Tolerations {
		if problem := tolerationProblem(parseToleration(s)); problem != "" {
			p.add("--toleration", "%q is invalid: %s; write KEY[=VALUE][:EFFECT]", s, problem)
		}
	}
	for _, f := range [][2]string{{"--head-node-selector", o.HeadNodeSelector}, {"--worker-node-selector", o.WorkerNodeSelector}} {
		if _, err := parseNodeSelector(f[1]); err != nil {
			p.add(f[0], "%q is not a list of node labels; write KEY=VALUE,KEY=VALUE or %s", f[1], anyNode)
		}
	}
	if o.EFA != nil && *o.EFA < 0 {
		p.add("--efa", "must be 0 or more, got %d", *o.EFA)
	}
	for _, entry := range o.Env {
		switch name, value, ok := strings.Cut(entry, "="); {
		case !ok || len(validation.IsEnvVarName(name)) > 0 || !utf8.ValidString(value):
			p.add("--env", "%q is not a valid assignment; write NAME=VALUE", hideCredential("", name))
		case redact.IsCredential(name, value):
			p.add("--env", "%s looks like a credential, which must not be written into a manifest; use --hf-token-secret or --service-account", name)
		}
	}
}

func (o Options) validateStorage(p *problems, w Workload) {
	switch mount := o.mountPath(); {
	case o.MountPath != "" && o.VolumeClaim == "":
		p.add("--mount-path", "needs --volume-claim")
	case !plainPath.MatchString(mount):
		p.add("--mount-path", "%q %s", o.MountPath, plainPathRule)
	case within(rayTempDir, mount) || within(shmDir, mount):
		p.add("--mount-path", "%s overlaps the pods' %s or %s; choose another directory", mount, rayTempDir, shmDir)
	}
	if o.Queue != "" && !o.deletesCluster(w) {
		p.add("--queue", "Kueue deletes the cluster when the job ends, so the results need durable storage; put run.storage_path on s3://, or under %s with --volume-claim, and omit --keep-cluster", o.mountPath())
	}
}
