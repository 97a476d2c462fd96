// Package submit implements the commands that run training as a Ray job. On the
// client it uploads the files, submits the launcher and follows its log; inside
// the job it connects the runner to Ray's placer. Errors carry their exit codes.
package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/ray"
)

const (
	dashboardPort   = "8265"
	addressVariable = "RAY_API_SERVER_ADDRESS"
	portForward     = "kubectl port-forward service/CLUSTER-head-svc " + dashboardPort
)

// Connect returns a client for the dashboard at address, without contacting it.
// The token, and the address if it is empty, come from the same variables as for
// Ray's own command line.
func Connect(address string) (*ray.Client, error) {
	address, err := parseAddress(cmp.Or(address, addressFromEnv()))
	if err != nil {
		return nil, exit.User(err)
	}
	token, explicit, err := loadToken()
	if err != nil {
		return nil, exit.User(fmt.Errorf("reading the Ray token: %w", err))
	}
	c := &ray.Client{Address: address, Token: token}
	if token != "" && !explicit {
		c.HTTP = OptionalToken(http.DefaultTransport)
	}
	return c, nil
}

func addressFromEnv() string {
	if address := cmp.Or(os.Getenv(addressVariable), os.Getenv("RAY_DASHBOARD_ADDRESS")); address != "" {
		return address
	}
	address := os.Getenv("RAY_ADDRESS")
	if strings.Contains(address, "://") {
		return address
	}
	// In a pod or a job it is the address of the GCS, which is on the head too.
	if host, _, err := net.SplitHostPort(address); err == nil {
		return net.JoinHostPort(host, dashboardPort)
	}
	return ""
}

// parseAddress accepts a URL, also one copied from a browser, HOST:PORT or HOST.
func parseAddress(address string) (string, error) {
	const fix = "pass the dashboard's URL, such as --address http://HEAD:" + dashboardPort
	full, bare := strings.TrimSpace(address), !strings.Contains(address, "://")
	if bare {
		full = "http://" + full
	}
	u, err := url.Parse(full)
	switch {
	case address == "":
		return "", errors.New("no Ray address; " + fix + ", or set RAY_ADDRESS")
	case strings.Contains(address, "@"):
		return "", errors.New("the Ray address must not contain credentials; put the token in RAY_AUTH_TOKEN")
	case err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https":
		return "", fmt.Errorf("the Ray address %q is not an HTTP URL; %s", address, fix)
	case bare && u.Port() == "":
		u.Host = net.JoinHostPort(u.Hostname(), dashboardPort)
	}
	return u.Scheme + "://" + u.Host + strings.TrimRight(u.EscapedPath(), "/"), nil
}

// probe checks that the client's address is a Ray dashboard that accepts its token.
func probe(ctx context.Context, c *ray.Client) error {
	const tokenFix = "set RAY_AUTH_TOKEN to the cluster's token, or RAY_AUTH_TOKEN_PATH to a file that holds it"
	switch _, err := c.Version(ctx); {
	case err == nil || ctx.Err() != nil:
		return ctx.Err()
	case redirected(err):
		return exit.User(fmt.Errorf("cannot reach a Ray dashboard at %s: %w", c.Address, err))
	case !unauthorized(err):
		if thirdparty.NotHTTP(err) { // the rest is binary noise
			err = errors.New("that port does not serve HTTP")
		}
		return exit.User(fmt.Errorf("cannot reach a Ray dashboard at %s: %v; check the address (the default port is 8265), or on Kubernetes run: %s", c.Address, err, portForward))
	case c.Token == "":
		return exit.User(fmt.Errorf("the Ray cluster at %s requires a token; %s", c.Address, tokenFix))
	case acceptsNoToken(ctx, *c):
		return exit.User(fmt.Errorf("the Ray cluster at %s has authentication disabled, and rejects any token; "+
			"unset RAY_AUTH_TOKEN and RAY_AUTH_TOKEN_PATH", c.Address))
	default:
		return exit.User(fmt.Errorf("the Ray cluster at %s rejected the token; %s", c.Address, tokenFix))
	}
}

// acceptsNoToken reports whether the dashboard answers a request without a token.
func acceptsNoToken(ctx context.Context, c ray.Client) bool {
	c.Token = ""
	_, err := c.Version(ctx)
	return err == nil
}

// StatusCode returns the HTTP status in an error of Ray's API, or 0 if there was no response.
func StatusCode(err error) int {
	if e, ok := errors.AsType[*ray.APIError](err); ok {
		return e.StatusCode
	}
	return 0
}

// redirected reports whether err is a redirect that the client does not follow.
func redirected(err error) bool { return StatusCode(err)/100 == 3 }

func unauthorized(err error) bool {
	return StatusCode(err) == http.StatusUnauthorized || StatusCode(err) == http.StatusForbidden
}
