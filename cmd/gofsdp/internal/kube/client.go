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
	_ "k8s.io/client-go/plugin/pkg/client/auth/oidc" // as in kubectl
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

const requestTimeout = 30 * time.Second

// Client calls the API server. It does not retry.
type Client struct {
	Namespace string
	Server    string // the API server's URL

	config *rest.Config
	http   *http.Client
}

// Open loads a kubeconfig as kubectl does, without contacting the server. An empty file or
// context selects the default.
func Open(file, kubeContext, namespace string) (*Client, error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath, rules.WarnIfAllMissing = file, false
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{CurrentContext: kubeContext}).ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, errors.New("no Kubernetes cluster is configured; pass --kubeconfig FILE or set KUBECONFIG (on EKS: aws eks update-kubeconfig --name CLUSTER)")
	} else if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	config.UserAgent = "gofsdp"
	server, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	return &Client{Namespace: namespace, Server: strings.TrimRight(server.String(), "/"), config: config, http: client}, nil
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

func (c *Client) path(r Resource, name string) string {
	return strings.TrimSuffix(r.groupPath()+"/namespaces/"+url.PathEscape(c.Namespace)+"/"+r.Name+"/"+url.PathEscape(name), "/")
}

// Get decodes an object into out.
func (c *Client) Get(ctx context.Context, r Resource, name string, out any) error {
	return c.call(ctx, http.MethodGet, c.path(r, name), nil, out)
}

// List decodes into out the objects that match a "labelSelector" or "fieldSelector".
func (c *Client) List(ctx context.Context, r Resource, kind, selector string, out any) error {
	return c.call(ctx, http.MethodGet, c.path(r, "")+"?"+url.Values{kind: {selector}}.Encode(), nil, out)
}

// Create creates an object, or with dryRun only has it validated. A field that the server
// does not know is an error: by default it would be dropped.
func (c *Client) Create(ctx context.Context, r Resource, object any, dryRun bool) error {
	query := "?fieldValidation=Strict"
	if dryRun {
		query += "&dryRun=All"
	}
	return c.call(ctx, http.MethodPost, c.path(r, "")+query, object, nil)
}

// Patch applies a JSON merge patch, and decodes the result into out.
func (c *Client) Patch(ctx context.Context, r Resource, name string, patch, out any) error {
	return c.call(ctx, http.MethodPatch, c.path(r, name), patch, out)
}

// Delete deletes an object, unless another one has taken its name.
func (c *Client) Delete(ctx context.Context, r Resource, object metav1.Object) error {
	options := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(object.GetUID()))}
	return c.call(ctx, http.MethodDelete, c.path(r, object.GetName()), options, nil)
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
		review.Spec.ResourceAttributes = &authorizationv1.ResourceAttributes{Namespace: c.Namespace, Verb: verb, Group: r.Group, Resource: name, Subresource: subresource}
		err := c.call(ctx, http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", review, &review)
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

// call sends a JSON request. in and out may be nil.
func (c *Client) call(ctx context.Context, method, path string, in, out any) error {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, requestTimeout, fmt.Errorf("no response within %v", requestTimeout))
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, c.Server+path, &body)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := c.http.Do(request)
	if err != nil {
		return fmt.Errorf("cannot reach the Kubernetes API server at %s: %w", c.Server, withoutURL(err))
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		return responseError(response)
	}
	if out == nil {
		_, err = io.Copy(io.Discard, response.Body)
		return err
	}
	if err := json.NewDecoder(response.Body).Decode(out); err != nil {
		return fmt.Errorf("reading the response of the Kubernetes API server at %s: %w", c.Server, err)
	}
	return nil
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
