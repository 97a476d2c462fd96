package deploy

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

const (
	authModeVariable = "RAY_AUTH_MODE"
	tokenVariable    = "RAY_AUTH_TOKEN"
	// openMetricsVariable exempts Ray's metrics, and nothing else, from the token.
	openMetricsVariable = "RAY_AUTH_SKIP_METRICS"
	// jobDigestVariable identifies the one job that the proxy lets the operator submit.
	jobDigestVariable = "GOFSDP_JOB_DIGEST"

	proxyContainer = "gofsdp-operator-proxy"
	proxyPort      = 8266
)

//go:embed operator_proxy.py
var proxyScript string

// operatorSendsToken reports whether KubeRay creates the token and uses it, which needs 1.5.1. Sidecar and
// ReleaseWorkers rule out 1.4 anyway.
func (o Options) operatorSendsToken() bool {
	return o.RayCluster == "" && !o.NoTokenAuth && (o.TokenAuth || o.Sidecar || o.ReleaseWorkers)
}

// needsProxy reports whether the manifest has its own token, and a proxy for the operator. That works on any KubeRay.
func (o Options) needsProxy() bool {
	return o.RayCluster == "" && !o.NoTokenAuth && !o.operatorSendsToken()
}

func (o Options) tokenSecret() string { return o.Name + "-ray-token" }

// authMode is set even if KubeRay would do that: if the API server drops authOptions, Ray has no token and does not start.
// Ray 2.61 requires a token unless the mode is disabled.
func (o Options) authMode() corev1.EnvVar {
	if o.NoTokenAuth {
		return corev1.EnvVar{Name: authModeVariable, Value: "disabled"}
	}
	return corev1.EnvVar{Name: authModeVariable, Value: "token"}
}

func (o Options) validateToken(p *problems) {
	if o.TokenAuth && o.NoTokenAuth {
		p.add("--no-token-auth", "cannot be combined with --token-auth")
	}
	for _, entry := range o.Env {
		name, _, _ := strings.Cut(entry, "=")
		keepsToken := entry == authModeVariable+"=token" || name == openMetricsVariable
		if strings.HasPrefix(name, "RAY_AUTH_") && !keepsToken && !o.NoTokenAuth {
			p.add("--env", "%s would replace the job's token authentication; if you mean that, pass --no-token-auth", name)
		}
	}
}

// tokenObjects returns a Secret that Kubernetes fills with the token of an account without permissions.
// The manifest so holds no credential, and needs no step before it is applied.
func tokenObjects(o Options) []any {
	account := &corev1.ServiceAccount{
		APIVersion: "v1", Kind: "ServiceAccount",
		Name: o.tokenSecret(), Namespace: o.Namespace,
	}
	secret := &corev1.Secret{
		APIVersion: "v1", Kind: "Secret",
		ObjectMeta: account.ObjectMeta,
		Type:       corev1.SecretTypeServiceAccountToken,
	}
	secret.Annotations = map[string]string{corev1.ServiceAccountNameKey: account.Name}
	return []any{account, secret} // in this order, since Kubernetes deletes a token without its account
}

// addProxy gives the token to all pods, and leads the operator to a proxy on the head. KubeRay calls the
// container port that is named dashboard.
func addProxy(job *rayv1.RayJob, o Options) error {
	digest, err := jobDigest(job.Spec.Entrypoint, job.Spec.RuntimeEnvYAML)
	if err != nil {
		return err
	}
	token := corev1.EnvVar{Name: tokenVariable, ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
		Name: o.tokenSecret(), Key: corev1.ServiceAccountTokenKey,
	}}}
	cluster := job.Spec.RayClusterSpec
	pod := &cluster.HeadGroupSpec.Template.Spec
	head, worker := &pod.Containers[0], &cluster.WorkerGroupSpecs[0].Template.Spec.Containers[0]
	head.Env = append(head.Env, token)
	worker.Env = append(worker.Env, token)
	if head.Ports == nil {
		head.Ports = slices.Clone(rayPorts)
	}
	head.Ports[slices.IndexFunc(head.Ports, func(p corev1.ContainerPort) bool { return p.Name == "dashboard" })].Name = "ray-dashboard"
	head.Ports = append(head.Ports, corev1.ContainerPort{Name: "dashboard", ContainerPort: proxyPort})
	pod.Containers = append(pod.Containers, corev1.Container{
		Name:      proxyContainer,
		Image:     head.Image,
		Command:   []string{"python3", "-I", "-c", proxyScript, strconv.Itoa(proxyPort), strconv.Itoa(dashboardPort)},
		Env:       []corev1.EnvVar{noGPUs, token, {Name: jobDigestVariable, Value: digest}},
		Resources: corev1.ResourceRequirements{Limits: cpuAndMemory("500m", "256Mi"), Requests: cpuAndMemory("50m", "64Mi")},
	})
	return nil
}

// jobDigest hashes the request with which KubeRay submits a job, without its ID, as the proxy does.
// It is empty for a job that KubeRay does not submit.
func jobDigest(entrypoint, runtimeEnvYAML string) (string, error) {
	var request struct {
		Entrypoint string         `json:"entrypoint"`
		RuntimeEnv map[string]any `json:"runtime_env,omitempty"`
	}
	request.Entrypoint = entrypoint
	if err := yaml.Unmarshal([]byte(runtimeEnvYAML), &request.RuntimeEnv); err != nil || entrypoint == "" {
		return "", err
	}
	variables, _ := request.RuntimeEnv["env_vars"].(map[string]any)
	delete(variables, provenance.ManifestVariable) // users remove it to resume a failed run
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(request)
	return fmt.Sprintf("%x", sha256.Sum256(bytes.TrimSpace(text.Bytes()))), err
}

// HasProxy reports whether a head pod has the proxy, through which KubeRay can submit no further job.
func HasProxy(head corev1.PodSpec) bool {
	return slices.ContainsFunc(head.Containers, func(c corev1.Container) bool { return c.Name == proxyContainer })
}

// TokenSource returns where a pod gets Ray's token, or nil if its spec names no Secret.
func TokenSource(pod corev1.PodSpec) *corev1.SecretKeySelector {
	for _, c := range pod.Containers {
		for _, v := range c.Env {
			if v.Name == tokenVariable && v.ValueFrom != nil {
				return v.ValueFrom.SecretKeyRef
			}
		}
	}
	return nil
}

// BindProxy updates the untyped spec of a rendered RayJob, whose job may have been replaced: the proxy
// accepts that job, and the token is in the named Secret. It does nothing to a RayJob without the proxy.
func BindProxy(spec map[string]any, secret string) error {
	entrypoint, _ := spec["entrypoint"].(string)
	runtimeEnvYAML, _ := spec["runtimeEnvYAML"].(string)
	digest, err := jobDigest(entrypoint, runtimeEnvYAML)
	variables := map[string][]map[string]any{}
	collectByName(spec, variables)
	for _, v := range variables[jobDigestVariable] {
		v["value"] = digest
		for _, token := range variables[tokenVariable] {
			token["valueFrom"] = map[string]any{"secretKeyRef": map[string]any{"name": secret, "key": corev1.ServiceAccountTokenKey}}
		}
	}
	return err
}

// collectByName indexes the mappings in a JSON value by their field name.
func collectByName(value any, found map[string][]map[string]any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			collectByName(item, found)
		}
	case map[string]any:
		if name, ok := value["name"].(string); ok {
			found[name] = append(found[name], value)
		}
		for _, field := range value {
			collectByName(field, found)
		}
	}
}

// checkAuth checks that a cluster requires a token, and can.
func (o *object) checkAuth(head group) {
	const rule, minimum = "auth", "2.52.0"
	options := o.clusterPath + ".authOptions" // with which KubeRay requires a rayVersion
	at := options
	mode := lookup(o.node, strings.Split(at+".mode", ".")...).Value
	o.checkChoice(at+".mode", mode, "token", "disabled")
	enable := "set authOptions.mode: token, which needs KubeRay 1.5.1"
	if value, path := head.env(authModeVariable); path != "" {
		mode, at = strings.ToLower(value), path
		enable = "remove " + authModeVariable + " from every container, and " + enable
	}
	switch v, err := version.ParseGeneric(o.cluster.RayVersion); {
	case mode != "token":
		o.warn(rule, at, "Ray's dashboard is open: any pod that reaches the head can run code with the job's credentials",
			"render it again, without --no-token-auth", enable)
	case err != nil && at == options || err == nil && v.LessThan(version.MustParseGeneric(minimum)):
		o.fail(rule, at, fmt.Sprintf("token authentication needs Ray %s or later, but rayVersion is %q", minimum, o.cluster.RayVersion),
			"use a newer image and rayVersion", "leave the cluster open to other pods with --no-token-auth")
	}
}

// checkProxy checks that the proxy on the cluster's head accepts this job.
func (o *object) checkProxy(cluster *object) {
	head := cluster.groups()[0].pod
	if !HasProxy(head) || o.job.SubmissionMode == rayv1.InteractiveMode {
		return
	}
	digest, _ := jobDigest(o.job.Entrypoint, o.job.RuntimeEnvYAML) // findObjects has reported invalid YAML
	accepts := func(c corev1.Container) bool {
		return slices.Contains(c.Env, corev1.EnvVar{Name: jobDigestVariable, Value: digest})
	}
	if o.job.SubmissionMode != rayv1.HTTPMode || len(o.job.Metadata) > 0 || !slices.ContainsFunc(head.Containers, accepts) {
		o.fail("auth", "spec.entrypoint", "the job was edited after rendering, so the head's proxy will not let KubeRay submit it",
			"render it again", "render it with --token-auth, which needs KubeRay 1.5.1 and allows edits")
	}
}
