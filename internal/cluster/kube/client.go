// Package kube is a small Kubernetes client for one namespace: JSON requests to the API
// server with the user's kubeconfig, and HTTP connections to pods. It knows neither Ray's
// APIs nor training. It avoids client-go's typed clients, which would double the binary.
package kube

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	_ "k8s.io/client-go/plugin/pkg/client/auth/oidc" // as in kubectl
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
)

const (
	// requestTimeout covers a request and its retries by retryTransport.
	requestTimeout = 30 * time.Second
	// maxCalls is how often a request is sent whose response times out or breaks off.
	maxCalls = 3
)

// Client calls the API server. Every request is repeated after a transient failure, so a
// Create may conflict with its own first attempt, and a Delete may find nothing.
type Client struct {
	Namespace string
	Server    string // the API server's URL

	auth    *authTransport
	http    *http.Client
	allowed map[authorizationv1.ResourceAttributes]bool // the permissions that the server has confirmed
	logs    map[string]string                           // of crashed containers, by pod, container and restart count
}

// Open loads a kubeconfig as kubectl does, without contacting the server. An empty file or
// context selects the default.
func Open(file, kubeContext, namespace string) (*Client, error) {
	auth := &authTransport{load: func() (*rest.Config, error) {
		rules := clientcmd.NewDefaultClientConfigLoadingRules()
		rules.ExplicitPath, rules.WarnIfAllMissing = file, false
		return clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules,
			&clientcmd.ConfigOverrides{CurrentContext: kubeContext}).ClientConfig()
	}}
	if err := auth.reload(); clientcmd.IsEmptyConfig(err) {
		return nil, errors.New("no Kubernetes cluster is configured; pass --kubeconfig FILE or set KUBECONFIG (on EKS: aws eks update-kubeconfig --name CLUSTER)")
	} else if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	server, _, err := rest.DefaultServerUrlFor(auth.current.Load().config)
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	return &Client{
		Namespace: namespace, Server: strings.TrimRight(server.String(), "/"),
		auth: auth, http: &http.Client{Transport: retryTransport{auth}},
		logs: map[string]string{}, allowed: map[authorizationv1.ResourceAttributes]bool{},
	}, nil
}

// A Resource is a namespaced collection of objects.
type Resource struct {
	Group string // empty for the core group; the version is always v1
	Name  string // plural, with any subresource: "pods/proxy"
}

// The resources that gofsdp uses.
var (
	RayJobs         = Resource{"ray.io", "rayjobs"}
	RayClusters     = Resource{"ray.io", "rayclusters"}
	NetworkPolicies = Resource{"networking.k8s.io", "networkpolicies"}
	RayJobStatus    = Resource{"ray.io", "rayjobs/status"}
	PodLog          = Resource{"", "pods/log"}
	Pods            = Resource{"", "pods"}
	PodProxy        = Resource{"", "pods/proxy"}
	PodPortForward  = Resource{"", "pods/portforward"}
	Events          = Resource{"", "events"}
	Secrets         = Resource{"", "secrets"}
)

func (r Resource) groupPath() string {
	if r.Group == "" {
		return "/api/v1"
	}
	return "/apis/" + r.Group + "/v1"
}

func (c *Client) collection(r Resource) string {
	plural, _, _ := strings.Cut(r.Name, "/")
	return r.groupPath() + "/namespaces/" + url.PathEscape(c.Namespace) + "/" + plural
}

// path returns the path of an object or its subresource. Names may come from other objects.
func (c *Client) path(r Resource, name string) (string, error) {
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		return "", &Error{metav1.Status{Code: http.StatusBadRequest, Message: fmt.Sprintf("%q is not a valid name for %s", name, r.Name)}}
	}
	_, subresource, _ := strings.Cut(r.Name, "/")
	return strings.TrimSuffix(c.collection(r)+"/"+name+"/"+subresource, "/"), nil
}

func (c *Client) callObject(ctx context.Context, method string, r Resource, name string, in, out any) error {
	path, err := c.path(r, name)
	if err != nil {
		return err
	}
	return c.call(ctx, method, path, in, out)
}

// Get decodes an object into out.
func (c *Client) Get(ctx context.Context, r Resource, name string, out any) error {
	return c.callObject(ctx, http.MethodGet, r, name, nil, out)
}

// List decodes into out the objects that match a "labelSelector" or "fieldSelector".
func (c *Client) List(ctx context.Context, r Resource, kind, selector string, out any) error {
	return c.call(ctx, http.MethodGet, c.collection(r)+"?"+url.Values{kind: {selector}}.Encode(), nil, out)
}

// Create creates an object, or with dryRun only has it validated. A field that the server
// does not know is an error: by default it would be dropped.
func (c *Client) Create(ctx context.Context, r Resource, object any, dryRun bool) error {
	query := "?fieldValidation=Strict"
	if dryRun {
		query += "&dryRun=All"
	}
	return c.call(ctx, http.MethodPost, c.collection(r)+query, object, nil)
}

// JSONPatch is a list of RFC 6902 operations. Unlike a merge patch, it can change a list's item.
type JSONPatch []map[string]any

// Patch applies a JSONPatch or else a JSON merge patch, and decodes the result into out.
func (c *Client) Patch(ctx context.Context, r Resource, name string, patch, out any) error {
	return c.callObject(ctx, http.MethodPatch, r, name, patch, out)
}

// Delete deletes an object. It succeeds if the object is gone, or another one has taken its name.
func (c *Client) Delete(ctx context.Context, r Resource, object metav1.Object) error {
	options := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(object.GetUID()))}
	err := c.callObject(ctx, http.MethodDelete, r, object.GetName(), options, nil)
	if code := StatusCode(err); code == http.StatusNotFound || code == http.StatusConflict {
		return nil
	}
	return err
}

// Installed reports whether the server has the resource's API group.
func (c *Client) Installed(ctx context.Context, r Resource) (bool, error) {
	err := c.call(ctx, http.MethodGet, r.groupPath(), nil, nil)
	if StatusCode(err) == http.StatusNotFound {
		return false, nil
	}
	return err == nil, err
}

// Denied returns the verbs that the user may not use on a resource. Verbs that the server
// cannot answer for count as allowed.
func (c *Client) Denied(ctx context.Context, r Resource, verbs ...string) (denied []string) {
	name, subresource, _ := strings.Cut(r.Name, "/")
	for _, verb := range verbs {
		var review authorizationv1.SelfSubjectAccessReview
		review.Spec.ResourceAttributes = &authorizationv1.ResourceAttributes{
			Namespace: c.Namespace, Verb: verb, Group: r.Group, Resource: name, Subresource: subresource,
		}
		asked := *review.Spec.ResourceAttributes
		if c.allowed[asked] {
			continue
		}
		err := c.call(ctx, http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", review, &review)
		c.allowed[asked] = review.Status.Allowed
		if err == nil && !review.Status.Allowed && review.Status.EvaluationError == "" {
			denied = append(denied, verb)
		}
	}
	return denied
}

// Error is the API server's rejection of a request.
type Error struct{ metav1.Status }

func (e *Error) Error() string { return e.Message }

// StatusCode returns the HTTP status in err, or 0 if there was no response.
func StatusCode(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return int(e.Code)
	}
	return 0
}

// ErrCredentials is in the error of a request for which the kubeconfig's plugin gave no credentials.
var ErrCredentials = errors.New("the kubeconfig's credential plugin failed")

// call sends a JSON request. in and out may be nil. A *string in out receives the body as it is.
func (c *Client) call(ctx context.Context, method, path string, in, out any) (err error) {
	var body, reply []byte
	if in != nil {
		if body, err = json.Marshal(in); err != nil {
			return err
		}
	}
	contentType := "application/json"
	if _, ok := in.(JSONPatch); ok {
		contentType = "application/json-patch+json"
	} else if method == http.MethodPatch {
		contentType = "application/merge-patch+json"
	}
	for calls, again := 0, true; again && calls < maxCalls && ctx.Err() == nil; calls++ {
		reply, again, err = c.send(ctx, method, path, contentType, body)
	}
	if reply == nil {
		return cmp.Or(err, ctx.Err())
	} else if out == nil {
		return nil
	}
	if text, ok := out.(*string); ok {
		*text = string(reply)
	} else if err := json.Unmarshal(reply, out); err != nil {
		return fmt.Errorf("reading the response of the Kubernetes API server at %s: %w", c.Server, err)
	}
	return nil
}

// send returns the body of a successful response. incomplete reports whether the response
// timed out or broke off.
func (c *Client) send(ctx context.Context, method, path, contentType string, body []byte) (reply []byte, incomplete bool, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, requestTimeout, fmt.Errorf("no response within %v", requestTimeout))
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, c.Server+path, bytes.NewReader(body))
	if err != nil {
		return nil, false, err
	}
	request.Header.Set("Content-Type", contentType)
	response, err := c.http.Do(request)
	if thirdparty.KubeCredentialsFailed(err) {
		return nil, false, fmt.Errorf("%w (%w); log in again, for example with aws sso login", ErrCredentials, withoutURL(err))
	} else if err != nil {
		return nil, ctx.Err() != nil, fmt.Errorf("cannot reach the Kubernetes API server at %s: %w", c.Server, withoutURL(err))
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, false, responseError(response)
	}
	if reply, err = io.ReadAll(response.Body); err != nil {
		return nil, true, fmt.Errorf("reading the response of the Kubernetes API server at %s: %w", c.Server, err)
	}
	return reply, false, nil
}

func responseError(response *http.Response) error {
	e := new(Error)
	_ = json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&e.Status) // a proxy may answer in HTML
	e.Code, e.Message = int32(response.StatusCode), cmp.Or(e.Message, response.Status)
	return e
}

// withoutURL removes the request's URL from an error of http.Client.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}
