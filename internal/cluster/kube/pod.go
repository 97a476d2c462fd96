package kube

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"
)

// probeTimeout is how long a route may take to answer. A firewall drops packets silently.
const probeTimeout = 10 * time.Second

// An Endpoint is an HTTP server in a pod.
type Endpoint struct {
	URL  string
	HTTP *http.Client
	// ProxyError is why the endpoint is a port-forward; nil if it is the pod proxy.
	ProxyError error
}

// Connect finds a route to a pod's HTTP server: the API server's pod proxy or, where a
// permission or a firewall blocks that, a port-forward. It requests probePath to test them.
// Neither route opens a local port.
func (c *Client) Connect(ctx context.Context, pod string, port int, probePath string) (Endpoint, error) {
	path, err := c.path(Pods, pod)
	if err != nil {
		return Endpoint{}, err
	}
	proxy := Endpoint{URL: fmt.Sprintf("%s%s:%d/proxy", c.Server, path, port), HTTP: c.http}
	var proxyErr error
	if denied := c.Denied(ctx, PodProxy, "get", "create", "update"); len(denied) > 0 {
		proxyErr = fmt.Errorf("no permission to %s pods/proxy", strings.Join(denied, ", "))
	} else if proxyErr = proxy.probe(ctx, probePath); proxyErr == nil {
		return proxy, nil
	}
	dial := func(context.Context, string, string) (net.Conn, error) { return c.forward(path, port) }
	tunnel := Endpoint{
		URL:        fmt.Sprintf("http://%s:%d", pod, port),
		HTTP:       &http.Client{Transport: retryTransport{&http.Transport{DialContext: dial, IdleConnTimeout: time.Minute}}},
		ProxyError: proxyErr,
	}
	if err := tunnel.probe(ctx, probePath); err != nil {
		return Endpoint{}, fmt.Errorf("cannot reach port %d of pod %s, through the pod proxy (%v) or a port-forward (%v)", port, pod, proxyErr, err)
	}
	return tunnel, nil
}

// probe succeeds if the pod answers, even if it asks for a token.
func (e Endpoint) probe(ctx context.Context, path string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, fmt.Errorf("no response within %v", probeTimeout))
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, e.URL+path, nil)
	if err != nil {
		return err
	}
	response, err := e.HTTP.Do(request)
	if err != nil {
		return withoutURL(err)
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusOK || response.StatusCode == http.StatusUnauthorized {
		return nil
	}
	return responseError(response)
}

// forward opens one TCP connection to a pod's port through its kubelet.
func (c *Client) forward(podPath string, port int) (net.Conn, error) {
	dialer, err := c.forwardDialer(podPath)
	if err != nil {
		return nil, err
	}
	tunnel, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
	if err != nil {
		_ = c.auth.reload() // the error has no status, and may be a 401
		return nil, err
	}
	// The kubelet connects once it has both streams.
	var streams [2]httpstream.Stream
	for i, kind := range []string{corev1.StreamTypeError, corev1.StreamTypeData} {
		headers := http.Header{}
		headers.Set(corev1.StreamType, kind)
		headers.Set(corev1.PortHeader, strconv.Itoa(port))
		headers.Set(corev1.PortForwardRequestIDHeader, "0")
		if streams[i], err = tunnel.CreateStream(headers); err != nil {
			tunnel.Close()
			return nil, err
		}
	}
	failure, data := streams[0], streams[1]
	local, remote := net.Pipe()
	go func() {
		if n, _ := io.Copy(io.Discard, failure); n > 0 {
			remote.Close()
		}
	}()
	go func() {
		io.Copy(remote, data)
		remote.Close()
	}()
	go func() {
		io.Copy(data, remote)
		tunnel.Close()
	}()
	return local, nil
}

// forwardDialer prefers WebSockets, which pass more gateways, to SPDY, as kubectl does.
func (c *Client) forwardDialer(podPath string) (httpstream.Dialer, error) {
	config := c.auth.current.Load().config
	target, err := url.Parse(c.Server + podPath + "/portforward")
	if err != nil {
		return nil, err
	}
	websocket, err := portforward.NewSPDYOverWebsocketDialerForStreaming(target, config)
	if err != nil {
		return nil, err
	}
	transport, upgrader, err := spdy.RoundTripperFor(config)
	if err != nil {
		return nil, err
	}
	fallback := spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, target)
	return portforward.NewFallbackDialerForStreaming(websocket, fallback, func(err error) bool {
		return httpstream.IsUpgradeFailure(err) || httpstream.IsHTTPSProxyError(err)
	}), nil
}
