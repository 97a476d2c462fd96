package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/ray"
)

const (
	defaultNamespace = "ray-train"
	dashboardPort    = 8265
)

// Target names a RayJob. Empty fields other than Name select the defaults.
type Target struct {
	Name, Namespace     string
	Kubeconfig, Context string
}

// session is one command's view of a RayJob.
type session struct {
	Target
	kube *kube.Client
	out  io.Writer
	job  *job // as last read; nil until it exists

	fetchFlags []string     // those that a later fetch needs as well
	skipHead   bool         // fetch from S3 alone, because there is no binary for the results server
	inputs     inputDigests // on this machine, for deploy run
	deleted    bool         // the RayJob no longer exists
	released   bool         // the cluster's workers are suspended or scaled to zero
	headLost   bool         // the head pod is gone for good
}

func open(t Target, out io.Writer) (*session, error) {
	client, err := kube.Open(t.Kubeconfig, t.Context, cmp.Or(t.Namespace, defaultNamespace))
	return &session{Target: t, kube: client, out: out}, exit.User(err)
}

// openExisting is open for the commands that need the RayJob.
func openExisting(ctx context.Context, t Target, out io.Writer) (*session, error) {
	s, err := open(t, out)
	if err != nil {
		return nil, err
	}
	switch err := s.refresh(ctx); {
	case kube.StatusCode(err) == http.StatusNotFound:
		return nil, exit.User(fmt.Errorf("there is no RayJob %s in the namespace %s at %s; check the name, --namespace and --context", t.Name, s.kube.Namespace, s.kube.Server))
	case err != nil:
		return nil, s.explain(ctx, err)
	}
	return s, s.checkRendered()
}

func (s *session) checkRendered() error {
	if s.job.isGPUCheck() {
		return exit.User(fmt.Errorf("%v %w; repeat gofsdp deploy gpu-check to get its archive", s.job, errGPUCheck))
	}
	if s.job.configText() == "" {
		return exit.User(fmt.Errorf("%v was not created by gofsdp; use kubectl for it, or another --name", s.job))
	}
	return nil
}

func (s *session) printf(format string, args ...any) { fmt.Fprintf(s.out, format+"\n", args...) }

// command returns a gofsdp deploy command line for this RayJob.
func (s *session) command(verb string, flags ...string) string {
	words := []string{"gofsdp", "deploy", verb, s.Name}
	for _, flag := range [][2]string{{"--namespace", s.Namespace}, {"--kubeconfig", s.Kubeconfig}, {"--context", s.Context}} {
		if flag[1] != "" {
			words = append(words, flag[:]...)
		}
	}
	if verb == "fetch" {
		words = append(words, s.fetchFlags...)
	}
	return text.ShellJoin(append(words, flags...)...)
}

// refresh reads the RayJob. One that has replaced the RayJob of an earlier call counts as
// not found.
func (s *session) refresh(ctx context.Context) error {
	j := new(job)
	if err := s.kube.Get(ctx, kube.RayJobs, s.Name, j); err != nil {
		return err
	}
	if s.job != nil && s.job.UID != j.UID {
		return &kube.Error{Code: http.StatusNotFound, Message: s.job.String() + " was replaced"}
	}
	s.job = j
	return nil
}

// patch sets annotations and fields of the spec. Either may be nil.
func (s *session) patch(ctx context.Context, annotations map[string]string, spec map[string]any) error {
	metadata := map[string]any{"uid": s.job.UID}
	patch := map[string]any{"metadata": metadata}
	if annotations != nil {
		metadata["annotations"] = annotations
	}
	if spec != nil {
		patch["spec"] = spec
	}
	j := new(job)
	if err := s.kube.Patch(ctx, kube.RayJobs, s.Name, patch, j); err != nil {
		return fmt.Errorf("updating %v: %w", s.job, err)
	}
	s.job = j
	return nil
}

// explain adds the fix to an error of the API server.
func (s *session) explain(ctx context.Context, err error) error {
	switch code := kube.StatusCode(err); {
	case err == nil || ctx.Err() != nil:
		return cmp.Or(ctx.Err(), err)
	case code == http.StatusUnauthorized:
		return exit.User(fmt.Errorf("the API server at %s rejected your credentials; log in again, or check --context", s.kube.Server))
	case code == http.StatusForbidden:
		return exit.User(fmt.Errorf("%w; %s", err, s.permissionFix()))
	case errors.Is(err, kube.ErrCredentials):
		return exit.User(err)
	case code == 0 && exit.Code(ctx, err) == exit.Failure:
		return exit.User(fmt.Errorf("%w; check your network and --context", err))
	}
	return err
}

func (s *session) permissionFix() string {
	return fmt.Sprintf("check that the namespace %s exists, and ask its administrator for the role that gofsdp deploy rbac prints", s.kube.Namespace)
}

// cluster is a RayCluster, with the fields that a client needs.
type cluster struct {
	metav1.ObjectMeta `json:"metadata"`
	Spec              struct {
		AuthOptions      struct{ Mode, SecretName string }
		HeadGroupSpec    struct{ Template corev1.PodTemplateSpec }
		WorkerGroupSpecs []workerGroup
	}
	Status rayv1.RayClusterStatus
}

// authDisabled reports whether the spec turns Ray's authentication off.
func (c *cluster) authDisabled() bool {
	if mode := c.Spec.AuthOptions.Mode; mode != "" {
		return mode == "disabled"
	}
	containers := c.Spec.HeadGroupSpec.Template.Spec.Containers
	return len(containers) > 0 && slices.ContainsFunc(containers[0].Env, func(v corev1.EnvVar) bool {
		return v.Name == "RAY_AUTH_MODE" && strings.EqualFold(v.Value, "disabled")
	})
}

// tokenSource returns the Secret and the key that hold Ray's token, or empty strings.
func (c *cluster) tokenSource() (secret, key string) {
	if source := deploy.TokenSource(c.Spec.HeadGroupSpec.Template.Spec); source != nil {
		return source.Name, source.Key
	}
	if auth := c.Spec.AuthOptions; auth.Mode == "token" {
		return cmp.Or(auth.SecretName, tokenSecret(c.Name)), "auth_token"
	}
	return "", ""
}

type workerGroup struct {
	Replicas int32
	Suspend  bool
}

var (
	errNoCluster = errors.New("the cluster is gone")
	errNoHead    = errors.New("the cluster has lost its head pod, and KubeRay has not replaced it")
)

func (s *session) cluster(ctx context.Context) (*cluster, error) {
	c := new(cluster)
	if s.job.Status.RayClusterName == "" {
		return nil, errNoCluster
	}
	err := s.kube.Get(ctx, kube.RayClusters, s.job.Status.RayClusterName, c)
	if kube.StatusCode(err) == http.StatusNotFound || err == nil && c.DeletionTimestamp != nil {
		return nil, errNoCluster
	}
	groups := c.Spec.WorkerGroupSpecs
	s.released = s.job.ownsCluster() && len(groups) > 0 && !slices.ContainsFunc(groups, workerGroup.active)
	return c, err
}

// head is a connection to a cluster's head pod.
type head struct {
	pod       string
	dashboard *ray.Client
	// proxyError is why the connection is a port-forward, or nil.
	proxyError error
}

func (s *session) connect(ctx context.Context) (*head, error) {
	if s.headLost || s.deleted || s.job.Status.DashboardURL == "" { // or it was never ready
		return nil, errNoCluster
	}
	c, err := s.cluster(ctx)
	if err != nil {
		return nil, err
	}
	pod := c.Status.Head.PodName
	if pod == "" {
		return nil, fmt.Errorf("the cluster %s has no head pod", c.Name)
	}
	endpoint, err := s.kube.Connect(ctx, pod, dashboardPort, "/api/version")
	if err != nil {
		return nil, err
	}
	dashboard, err := submit.Connect(endpoint.URL)
	if err != nil {
		return nil, err
	}
	if name, key := c.tokenSource(); name != "" {
		var secret corev1.Secret
		if err := s.kube.Get(ctx, kube.Secrets, name, &secret); err == nil {
			dashboard.Token = strings.TrimSpace(string(secret.Data[key]))
		} else if dashboard.Token == "" {
			return nil, fmt.Errorf("reading the cluster's token: %w", err)
		}
	}
	if c.authDisabled() {
		dashboard.Token = ""
	}
	dashboard.HTTP = submit.OptionalToken(tokenTransport{endpoint.HTTP.Transport}) // the image may disable it too
	return &head{pod, dashboard, endpoint.ProxyError}, nil
}

// tokenSecret returns the name of the Secret that KubeRay creates for a cluster.
func tokenSecret(cluster string) string {
	const maxLength = 50
	name := cluster[max(0, len(cluster)-maxLength):]
	if name[0] < 'a' { // a digit or a hyphen
		return "r" + name[1:]
	}
	return name
}

// tokenTransport moves Ray's token to Ray's other header, because Authorization is for the
// API server.
type tokenTransport struct{ next http.RoundTripper }

func (t tokenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if token := r.Header.Get("Authorization"); token != "" {
		r = r.Clone(r.Context())
		r.Header.Del("Authorization")
		r.Header.Set("X-Ray-Authorization", token)
	}
	return cmp.Or(t.next, http.DefaultTransport).RoundTrip(r)
}

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }
