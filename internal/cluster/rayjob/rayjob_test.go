package rayjob

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// e2e/kube tests these commands on real Kubernetes. The tests here cover the states of an
// API server that it cannot produce.

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func request(t *testing.T, o deploy.Options, settings ...string) Request {
	r := Request{Config: new(config.Config), Render: o, Out: t.TempDir()}
	r.Render.Name, r.Binding = "gofsdp-bot", config.Bind(r.Config)
	r.Binding.Load("run.yaml", []byte("model: tiny\ndata: {path: [random], sequence_length: 16}\ntrain: {steps: 3, batch: 8, weights: fresh}"))
	for _, s := range settings {
		r.Binding.Set(s)
	}
	return r
}

func rendered(t *testing.T, o deploy.Options, settings ...string) *job {
	m, err := render(t.Context(), request(t, o, settings...))
	check(t, err)
	return m.job
}

func kubeconfig(t *testing.T, server string) string {
	file := filepath.Join(t.TempDir(), "config")
	check(t, os.WriteFile(file, []byte(`{"current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
		"clusters": [{"name": "c", "cluster": {"server": "`+server+`"}}]}`), 0o600))
	return file
}

func TestRunExplainsUnusableClusters(t *testing.T) {
	testtier.Long(t)
	for code, want := range map[int]string{
		http.StatusNotFound:     "install the KubeRay operator",
		http.StatusUnauthorized: "rejected your credentials",
		0:                       "cannot reach the Kubernetes API server",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet {
				t.Errorf("%s %s", r.Method, r.URL)
			}
			if code == 0 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(code)
		}))
		r := request(t, deploy.Options{})
		r.Kubeconfig = kubeconfig(t, server.URL)
		server.Config.SetKeepAlivesEnabled(false) // see standIn
		synctest.Test(t, func(t *testing.T) {
			err := Run(t.Context(), r, io.Discard, io.Discard)
			if exit.Code(t.Context(), err) != exit.Usage || !strings.Contains(err.Error(), want) {
				t.Errorf("status %d: got %v, want %q", code, err, want)
			}
		})
		server.Close()
	}
}

// cancelOn ends a context once some text is written.
type cancelOn struct {
	strings.Builder
	text   string
	cancel func()
}

func (c *cancelOn) Write(p []byte) (int, error) {
	if strings.Contains(string(p), c.text) {
		c.cancel()
	}
	return c.Builder.Write(p)
}

func TestRunSurvivesAPIServerOutage(t *testing.T) {
	testtier.Long(t)
	j, requests := rendered(t, deploy.Options{}), 0
	j.Status.JobDeploymentStatus = rayv1.JobDeploymentStatusSuspended
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests++; requests >= 2 && requests < 20 { // more than one request's retries
			http.Error(w, "<html>", http.StatusBadGateway)
			return
		}
		json.NewEncoder(w).Encode(j)
	}))
	defer server.Close()
	r := request(t, deploy.Options{})
	r.Kubeconfig = kubeconfig(t, server.URL)
	server.Config.SetKeepAlivesEnabled(false)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		out := &cancelOn{text: "is suspended", cancel: cancel}
		err := Run(ctx, r, out, out)
		log := out.String()
		if !errors.Is(err, context.Canceled) || !strings.Contains(log, "502 Bad Gateway") ||
			!strings.Contains(log, "detached") || strings.Contains(log, "other flags") || strings.Contains(log, "applied from") {
			t.Errorf("got %v after:\n%s", err, log)
		}
	})
}

func TestLocationOfResults(t *testing.T) {
	testtier.Long(t)
	claim := deploy.Options{VolumeClaim: "shared"}
	for want, j := range map[string]*job{
		"/tmp/ray/gofsdp/runs/bot-00010101-000000 on the head pod false": rendered(t, deploy.Options{}),
		"/fsx/runs/$a b on the claim shared true":                        rendered(t, claim, "run.name=$a b"),
		"/fsx2/a on the head pod false":                                  rendered(t, claim, "run.name=a", "run.storage_path=/fsx2"),
		"s3://bucket/runs/a true":                                        rendered(t, deploy.Options{Package: "s3://bucket/job.zip"}, "run.name=a", "run.storage_path=s3://bucket/runs"),
	} {
		if got := fmt.Sprint(j.location().String(), " ", j.location().durable()); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestVerdictHasTheRunsExitCode(t *testing.T) {
	for want, status := range map[int]rayv1.RayJobStatus{
		0:                {JobStatus: rayv1.JobStatusSucceeded},
		exit.NoResources: {JobStatus: rayv1.JobStatusFailed, Message: "Job entrypoint command failed with exit code 3, last available logs"},
		exit.Hung:        {JobStatus: rayv1.JobStatusRunning, Reason: rayv1.DeadlineExceeded},
		exit.Lost:        {Reason: rayv1.AppFailed, Message: "Ray head pod not found."},
		exit.Terminated:  {JobStatus: rayv1.JobStatusStopped},
	} {
		j := &job{Status: status}
		if got := exit.Code(t.Context(), j.verdict()); got != want {
			t.Errorf("%+v: got %d, want %d", status, got, want)
		}
	}
}
