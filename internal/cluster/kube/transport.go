package kube

import (
	"crypto/tls"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"k8s.io/client-go/rest"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
)

// How often a request is sent, by its last failure.
const (
	maxAuthTries    = 3 // 401
	maxNetworkTries = 4 // no response; a wrong address should fail soon
	maxServerTries  = 9 // 429 and 5xx: about 20 s

	firstRetryDelay = 250 * time.Millisecond
	maxRetryDelay   = 16 * firstRetryDelay // as in progress.Retry
)

// retryTransport repeats requests after a 401, a 429, a 5xx or a lost connection. client-go's
// rest.Request cannot replace it: that repeats neither a 401 nor a response without
// Retry-After, and the pod proxy's clients do not use it.
type retryTransport struct{ next http.RoundTripper }

func (t retryTransport) RoundTrip(r *http.Request) (response *http.Response, err error) {
	ctx := r.Context()
	hasBody := r.Body != nil && r.Body != http.NoBody
	again := func(failures int, _ error) bool {
		// The failure says more than a timeout during the delay would.
		deadline, limited := ctx.Deadline()
		hasTime := !limited || time.Until(deadline) > min(firstRetryDelay<<(failures-1), maxRetryDelay)
		return failures < maxTries(response, err) && hasTime && (!hasBody || r.GetBody != nil)
	}
	_ = progress.Retry(ctx, firstRetryDelay, again, func() error { // the last response and error are the result
		attempt := r.Clone(ctx) // the exec plugin adds its token to the request
		if response != nil {
			response.Body.Close()
		}
		if hasBody && (response != nil || err != nil) {
			response = nil
			if attempt.Body, err = r.GetBody(); err != nil {
				return nil
			}
		}
		response, err = t.next.RoundTrip(attempt)
		if maxTries(response, err) > 1 {
			return errTransient
		}
		return nil
	})
	return response, err
}

var errTransient = errors.New("transient failure")

func maxTries(response *http.Response, err error) int {
	switch {
	case thirdparty.KubeCredentialsFailed(err) || errors.As(err, new(*tls.CertificateVerificationError)):
		return 1
	case err != nil:
		return maxNetworkTries
	case response.StatusCode == http.StatusUnauthorized:
		return maxAuthTries
	case response.StatusCode == http.StatusTooManyRequests || response.StatusCode >= http.StatusInternalServerError:
		return maxServerTries
	}
	return 1
}

// authTransport adds the kubeconfig's credentials. After a 401, client-go runs an exec plugin
// again, and authTransport reads the kubeconfig again, since a login may have rewritten it.
type authTransport struct {
	load    func() (*rest.Config, error)
	current atomic.Pointer[credentials]
}

type credentials struct {
	config    *rest.Config
	transport http.RoundTripper
}

func (t *authTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.current.Load().transport.RoundTrip(r)
	if err == nil && response.StatusCode == http.StatusUnauthorized {
		_ = t.reload() // the old credentials stay
	}
	return response, err
}

func (t *authTransport) reload() error {
	config, err := t.load()
	if err != nil {
		return err
	}
	if old := t.current.Load(); old != nil && old.config.Host != config.Host {
		return errors.New("the current context has changed to another cluster")
	}
	config.UserAgent = "gofsdp"
	transport, err := rest.TransportFor(config)
	if err == nil {
		t.current.Store(&credentials{config, transport})
	}
	return err
}
