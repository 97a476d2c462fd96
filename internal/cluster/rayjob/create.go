package rayjob

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	utilyaml "k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/yaml"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
	"github.com/gofsdp/gofsdp/internal/fetch"
)

// manifest is the output of deploy render. Its objects are untyped, because they may have
// fields of later KubeRay versions.
type manifest struct {
	job      *job
	rayJob   *unstructured.Unstructured
	policies []*unstructured.Unstructured
	warnings []string
	workload deploy.Workload
	onS3     []fetch.Download // the inputs that it was sized for
}

func parseManifest(rendered deploy.Manifest) (*manifest, error) {
	m := &manifest{job: new(job), warnings: rendered.Warnings}
	for documents := utilyaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(rendered.YAML))); ; {
		document, err := documents.Read()
		if err == io.EOF {
			return m, nil
		}
		object := new(unstructured.Unstructured)
		if err == nil {
			err = yaml.Unmarshal(document, object)
		}
		switch {
		case err != nil:
			return nil, err
		case object.GetKind() == "RayJob":
			m.rayJob = object
			if err := yaml.Unmarshal(document, m.job); err != nil {
				return nil, err
			}
		case object.GetKind() == "NetworkPolicy": // createDependents makes a plain Secret instead of the token's objects
			m.policies = append(m.policies, object)
		}
	}
}

// usesToken reports whether KubeRay will protect the dashboard with a token in a Secret.
func (m *manifest) usesToken() bool {
	mode, _, _ := unstructured.NestedString(m.rayJob.Object, "spec", "rayClusterSpec", "authOptions", "mode")
	return mode == "token"
}

// checkCluster finds what would stop the job or strand its results, without creating anything.
func (s *session) checkCluster(ctx context.Context, m *manifest) error {
	if installed, err := s.kube.Installed(ctx, kube.RayJobs); err != nil {
		return s.explain(ctx, err)
	} else if !installed {
		return exit.User(fmt.Errorf("the cluster at %s has no RayJob CRD (ray.io/v1); install the KubeRay operator, 1.4.0 or later, or check --context", s.kube.Server))
	}
	if err := s.checkPermissions(ctx, m); err != nil {
		return exit.User(err)
	}
	if name := m.job.Spec.ClusterSelector[clusterLabel]; name != "" {
		var c cluster
		if err := s.kube.Get(ctx, kube.RayClusters, name, &c); kube.StatusCode(err) == http.StatusNotFound {
			return exit.User(fmt.Errorf("--ray-cluster: there is no RayCluster %s in the namespace %s", name, s.kube.Namespace))
		}
		if deploy.HasProxy(c.Spec.HeadGroupSpec.Template.Spec) {
			return exit.User(fmt.Errorf("--ray-cluster: KubeRay lacks the token of %s, so it could not start or stop another job there%s", name,
				text.Remedies("leave the flag out", "create that cluster with --token-auth, which needs KubeRay 1.5.1")))
		}
	}
	err := s.kube.Create(ctx, kube.RayJobs, m.rayJob, true)
	switch e, rejected := errors.AsType[*kube.Error](err); {
	case !rejected:
		return s.explain(ctx, err)
	case e.Code == http.StatusNotFound && e.Details != nil && e.Details.Kind == "namespaces":
		return exit.User(fmt.Errorf("--namespace: the cluster at %s has no namespace %s; choose another, or run: kubectl create namespace %[2]s", s.kube.Server, s.kube.Namespace))
	case e.Code == http.StatusBadRequest || e.Code == http.StatusUnprocessableEntity:
		return exit.User(fmt.Errorf("the API server rejects the RayJob: %w; if a flag needs a later KubeRay, upgrade the operator and its CRDs or leave the flag out", err))
	}
	return exit.User(fmt.Errorf("the API server rejects the RayJob: %w", err))
}

func (s *session) checkPermissions(ctx context.Context, m *manifest) error {
	var missing []string
	need := func(r kube.Resource, verbs ...string) {
		if denied := s.kube.Denied(ctx, r, verbs...); len(denied) > 0 {
			missing = append(missing, strings.Join(denied, ", ")+" "+r.Name)
		}
	}
	need(kube.RayJobs, "create", "get", "patch", "delete")
	need(kube.RayClusters, "get")
	if len(s.kube.Denied(ctx, kube.PodPortForward, "create")) > 0 {
		need(kube.PodProxy, "get", "create", "update")
	}
	if len(m.policies) > 0 {
		need(kube.NetworkPolicies, "create")
		need(kube.PodPortForward, "create") // the policy may block the pod proxy
	}
	if m.job.hasProxy() {
		need(kube.Secrets, "create", "get")
	} else if m.usesToken() {
		need(kube.Secrets, "get")
	}
	if len(missing) > 0 {
		return fmt.Errorf("you have no permission to %s; %s", strings.Join(missing, "; to "), s.permissionFix())
	}
	return nil
}

// create creates the RayJob. An interruption could leave a cluster that the user knows
// nothing of, so it ignores one.
func (s *session) create(ctx context.Context, r Request, m *manifest, warn io.Writer) (err error) {
	if s.inputs, err = digestInputs(ctx, m.job, r); err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx)
	annotations := m.rayJob.GetAnnotations()
	annotations[creatorAnnotation], annotations[inputsAnnotation] = "deploy run", s.inputs.String()
	if !r.Render.KeepCluster {
		annotations[releaseAnnotation] = "true"
	}
	if r.noCheckpoints {
		annotations[noCheckpointsAnnotation] = "true"
	}
	m.rayJob.SetAnnotations(annotations)
	// A conflict is with this request's first attempt, or with another user's RayJob.
	if err = s.createRayJob(ctx, m.rayJob); err == nil || kube.StatusCode(err) == http.StatusConflict {
		err = s.refresh(ctx)
	}
	if err != nil {
		return fmt.Errorf("creating the RayJob: %w; if it exists, the same command attaches to it. Check with: %s", err, s.command("status"))
	}
	if err := s.compare(m, warn); err != nil {
		return err
	}
	if s.job.ownsCluster() {
		s.printf("created %v at %s: %s", s.job, s.kube.Server, s.job.size())
	} else {
		s.printf("created %v at %s, on the cluster %s", s.job, s.kube.Server, s.job.Spec.ClusterSelector[clusterLabel])
	}
	return nil
}

// createRayJob names a new Secret for the token, since that of an earlier RayJob may be about to be deleted.
func (s *session) createRayJob(ctx context.Context, rayJob *unstructured.Unstructured) error {
	secret := fmt.Sprintf("%s-ray-token-%.6s", rayJob.GetName(), strings.ToLower(rand.Text()))
	if err := deploy.BindProxy(rayJob.Object["spec"].(map[string]any), secret); err != nil {
		return err
	}
	return s.kube.Create(ctx, kube.RayJobs, rayJob, false)
}

// createDependents creates the token's Secret and the manifest's NetworkPolicies, which are deleted with the RayJob.
// The pods wait for the Secret.
func (s *session) createDependents(ctx context.Context, m *manifest) error {
	ctx = context.WithoutCancel(ctx)
	if s.job.hasProxy() && s.job.Annotations[creatorAnnotation] != "" {
		source := deploy.TokenSource(s.job.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec)
		secret := corev1.Secret{
			Name: source.Name, OwnerReferences: []metav1.OwnerReference{s.job.asOwner()},
			Data: map[string][]byte{source.Key: []byte(rand.Text())},
		}
		if err := s.kube.Create(ctx, kube.Secrets, secret, false); err != nil && kube.StatusCode(err) != http.StatusConflict {
			return fmt.Errorf("creating the Secret %s: %w", source.Name, err)
		}
	}
	for _, policy := range m.policies {
		policy.SetOwnerReferences([]metav1.OwnerReference{s.job.asOwner()})
		if err := s.kube.Create(ctx, kube.NetworkPolicies, policy, false); err != nil && kube.StatusCode(err) != http.StatusConflict {
			return fmt.Errorf("creating the NetworkPolicy %s: %w", policy.GetName(), err)
		}
	}
	return nil
}
