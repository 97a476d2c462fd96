// Package mlflow copies a run directory to an MLflow tracking server, while the run trains
// or afterwards. It follows the MLFLOW_ environment variables of MLflow's own client.
package mlflow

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
	"os"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/redact"
)

const (
	apiPrefix      = "/api/2.0/mlflow/"
	requestTimeout = 30 * time.Second
	maxReplyBytes  = 16 << 20

	// defaultExperiment is used if no variable names one.
	defaultExperiment = "gofsdp"
)

// client calls MLflow's REST API.
type client struct {
	base      string // without credentials or a final slash
	http      *http.Client
	authorize authorizer
}

func newClient(ctx context.Context) (*client, error) {
	uri := strings.TrimSpace(os.Getenv("MLFLOW_TRACKING_URI"))
	if uri == "" {
		return nil, errors.New("MLFLOW_TRACKING_URI is not set; set it to the server's URL or SageMaker ARN, on a cluster in the head pod")
	}
	address, authorize, err := endpoint(ctx, uri)
	if err != nil {
		return nil, err
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	if transport.TLSClientConfig, err = tlsConfig(); err != nil {
		return nil, err
	}
	return &client{base: strings.TrimRight(address, "/"), authorize: authorize, http: &http.Client{
		Transport: transport, Timeout: requestTimeout,
		// A redirect turns a POST into a GET, and may lead to another host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// apiError is a reply other than 2xx.
type apiError struct {
	status  int
	Code    string `json:"error_code"`
	Message string `json:"message"`
}

func (e *apiError) Error() string {
	text := strings.TrimSuffix(fmt.Sprintf("HTTP %d: %.300s", e.status, strings.Join(strings.Fields(redact.Text(e.Message)), " ")), ": ")
	switch {
	case e.status == http.StatusUnauthorized || e.status == http.StatusForbidden:
		return text + "; check MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD, MLFLOW_TRACKING_TOKEN or the AWS role, and the server's --allowed-hosts"
	case e.Code == "" && e.status < http.StatusInternalServerError:
		return text + "; check MLFLOW_TRACKING_URI"
	}
	return text
}

func hasCode(err error, code string) bool {
	e, ok := errors.AsType[*apiError](err)
	return ok && e.Code == code
}

// transient reports whether the same request may succeed later.
func transient(err error) bool {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e.status == http.StatusRequestTimeout || e.status == http.StatusTooManyRequests || e.status >= http.StatusInternalServerError
	}
	return errors.As(err, new(networkError))
}

type networkError struct{ error }

// object is a JSON request.
type object = map[string]any

func (c *client) get(ctx context.Context, method, key, value string, reply any) error {
	query := key + "=" + strings.ReplaceAll(url.QueryEscape(value), "+", "%20") // as SigV4 encodes it
	return c.do(ctx, http.MethodGet, apiPrefix+method+"?"+query, nil, reply)
}

func (c *client) post(ctx context.Context, method string, request object, reply any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return c.do(ctx, http.MethodPost, apiPrefix+method, body, reply)
}

func (c *client) do(ctx context.Context, method, path string, body []byte, reply any) error {
	request, err := http.NewRequestWithContext(ctx, method, c.base+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if method == http.MethodPost {
		request.Header.Set("Content-Type", "application/json")
	}
	if workspace := os.Getenv("MLFLOW_WORKSPACE"); workspace != "" {
		request.Header.Set("X-MLflow-Workspace", workspace)
	}
	if err := c.authorize(request, body); err != nil {
		return err
	}
	response, err := c.http.Do(request)
	if err != nil {
		return networkError{cmp.Or(errors.Unwrap(err), err)} // without the URL
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxReplyBytes))
	if err != nil {
		return networkError{err}
	}
	if response.StatusCode/100 != 2 {
		e := &apiError{status: response.StatusCode}
		if json.Unmarshal(text, e) != nil && !bytes.Contains(text, []byte("<")) {
			e.Message = string(text) // such as MLflow's rejection of a host name, but not a proxy's page
		}
		if to, err := response.Location(); err == nil && e.status < http.StatusBadRequest {
			e.Message = "redirected to " + to.Scheme + "://" + to.Host + to.Path
		}
		return e
	}
	if reply == nil {
		reply = &struct{}{}
	}
	if method != http.MethodPut && json.Unmarshal(text, reply) != nil {
		return &apiError{status: response.StatusCode, Message: "the reply is not from MLflow's API"}
	}
	return nil
}

// experiment returns the ID of the experiment that the environment selects. It creates
// one that is selected by name.
func (c *client) experiment(ctx context.Context) (string, error) {
	var found struct {
		ID         string `json:"experiment_id"`
		Experiment struct {
			ID    string `json:"experiment_id"`
			Name  string
			Stage string `json:"lifecycle_stage"`
		}
	}
	id, name := os.Getenv("MLFLOW_EXPERIMENT_ID"), os.Getenv("MLFLOW_EXPERIMENT_NAME")
	var err error
	if id != "" {
		err = c.get(ctx, "experiments/get", "experiment_id", id, &found)
	} else {
		name = cmp.Or(name, defaultExperiment)
		err = c.get(ctx, "experiments/get-by-name", "experiment_name", name, &found)
		if hasCode(err, "RESOURCE_DOES_NOT_EXIST") {
			err = c.post(ctx, "experiments/create", object{"name": name}, &found)
		}
		if hasCode(err, "INVALID_PARAMETER_VALUE") && !strings.HasPrefix(name, "/") {
			return "", fmt.Errorf("%w; check MLFLOW_EXPERIMENT_NAME, which on Databricks must be an absolute path such as /Users/YOU/gofsdp", err)
		}
		if hasCode(err, "RESOURCE_ALREADY_EXISTS") { // another run was faster
			err = c.get(ctx, "experiments/get-by-name", "experiment_name", name, &found)
		}
	}
	switch e := found.Experiment; {
	case hasCode(err, "RESOURCE_DOES_NOT_EXIST"):
		return "", fmt.Errorf("%w; check MLFLOW_EXPERIMENT_ID", err)
	case err != nil:
		return "", err
	case e.ID == "" && found.ID == "":
		return "", &apiError{status: http.StatusOK, Message: "the reply is not from MLflow's API"}
	case e.Stage == "deleted":
		return "", fmt.Errorf("the experiment %q is deleted; restore it, or set MLFLOW_EXPERIMENT_NAME", e.Name)
	case id != "" && name != "" && name != e.Name:
		return "", fmt.Errorf("MLFLOW_EXPERIMENT_ID is the experiment %q, but MLFLOW_EXPERIMENT_NAME is %q; unset one", e.Name, name)
	}
	return cmp.Or(found.Experiment.ID, found.ID), nil
}
