package deploy

import (
	"fmt"
	"net"
	"slices"
	"strconv"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

const digestAnnotation = "gofsdp-manifest-digest"

// rayPorts are the default ports of the head's Service. KubeRay drops them as soon as the
// container declares any port.
var rayPorts = []corev1.ContainerPort{
	{Name: "gcs-server", ContainerPort: 6379},
	{Name: "serve", ContainerPort: 8000},
	{Name: "metrics", ContainerPort: 8080},
	{Name: "dashboard", ContainerPort: 8265},
	{Name: "client", ContainerPort: 10001},
}

// exposeMetrics makes the launcher's Prometheus endpoint discoverable on the head pod.
func exposeMetrics(job *rayv1.RayJob, address string) error {
	if address == "" {
		return nil
	}
	host, number, _ := net.SplitHostPort(address)
	port, err := strconv.ParseUint(number, 10, 16)
	if err != nil || port == 0 || host != "" && !net.ParseIP(host).IsUnspecified() {
		return fmt.Errorf("run.metrics.listen: Prometheus cannot reach %q in a pod; use a fixed port on all interfaces, such as :9464", address)
	}
	if port == proxyPort || slices.ContainsFunc(rayPorts, func(p corev1.ContainerPort) bool { return p.ContainerPort == int32(port) }) {
		return fmt.Errorf("run.metrics.listen: Ray uses port %d on the head; choose another, such as :9464", port)
	}
	if cluster := job.Spec.RayClusterSpec; cluster != nil {
		head := &cluster.HeadGroupSpec.Template
		head.Spec.Containers[0].Ports = append(slices.Clone(rayPorts), corev1.ContainerPort{Name: "gofsdp-metrics", ContainerPort: int32(port)})
		metav1.SetMetaDataAnnotation(&head.ObjectMeta, "prometheus.io/scrape", "true")
		metav1.SetMetaDataAnnotation(&head.ObjectMeta, "prometheus.io/port", fmt.Sprint(port))
	}
	return nil
}

// addDigest hashes a complete job and passes the digest to its launcher. In
// InteractiveMode the submitter does that, from the annotation.
func addDigest(job *rayv1.RayJob, w Workload, o Options) error {
	o.ReleaseWorkers, o.TokenAuth = false, false // deploy run sets them by the operator's version, and the job is the same
	text, err := encodeObjects(job, w, o)
	if err != nil {
		return err
	}
	digest := record.Hash(text)
	metav1.SetMetaDataAnnotation(&job.ObjectMeta, digestAnnotation, digest)
	var env runtimeEnv
	if err := yaml.Unmarshal([]byte(job.Spec.RuntimeEnvYAML), &env); err != nil || env.EnvVars == nil {
		return err
	}
	env.EnvVars[provenance.ManifestVariable] = digest
	text, err = encodeYAML(env)
	job.Spec.RuntimeEnvYAML = string(text)
	return err
}

// checkImageVariable finds an image that was changed after rendering.
func (o *object) checkImageVariable(g group) {
	if value, at := g.env(provenance.ImageVariable); value != "" && value != g.container.Image {
		o.warn("image-tag", at, fmt.Sprintf("%s of %s differs from its image, so run.json may name the wrong one", provenance.ImageVariable, g.name),
			"render again with --image", "update the variable")
	}
}
