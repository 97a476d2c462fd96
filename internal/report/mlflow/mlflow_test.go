package mlflow

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// These tests use mock servers. runner's TestMLflowServer uses a real one.

const foundExperiment = `{"experiment": {"experiment_id": "7", "name": "gofsdp"}}`

// setEnvironment replaces the user's MLflow and AWS settings, given as NAME=VALUE.
func setEnvironment(t *testing.T, assignments ...string) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); regexp.MustCompile(`^(MLFLOW|AWS|SAGEMAKER)_`).MatchString(name) {
			t.Setenv(name, "")
		}
	}
	for _, a := range append([]string{"AWS_EC2_METADATA_DISABLED=true", "AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull}, assignments...) {
		name, value, _ := strings.Cut(a, "=")
		t.Setenv(name, value)
	}
}

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestConnectErrors(t *testing.T) {
	uri := func(status int, body string) string {
		return "MLFLOW_TRACKING_URI=" + serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "https://login.invalid/in?token=hunter2222")
			w.WriteHeader(status)
			io.WriteString(w, body)
		})
	}
	hangUp := serve(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	for want, environment := range map[string][]string{
		"MLFLOW_TRACKING_URI is not set":            nil,
		"start mlflow server on it":                 {"MLFLOW_TRACKING_URI=postgresql://user:hunter2222@db/mlflow"},
		"check MLFLOW_TRACKING_URI and the server":  {"MLFLOW_TRACKING_URI=" + strings.Replace(hangUp, "//", "//user:hunter2222@", 1)},
		"not from MLflow's API; check":              {uri(200, "<html>")},
		"HTTP 200: the reply is not":                {uri(200, "{}")},
		"redirected to https://login.invalid/in;":   {uri(302, "")},
		"HTTP 403: Invalid Host header; check":      {uri(403, "Invalid Host header")},
		"MLFLOW_TRACKING_TOKEN":                     {uri(403, "")},
		`"old" is deleted`:                          {uri(200, `{"experiment": {"experiment_id": "7", "name": "old", "lifecycle_stage": "deleted"}}`)},
		"check MLFLOW_EXPERIMENT_ID":                {uri(404, `{"error_code": "RESOURCE_DOES_NOT_EXIST"}`), "MLFLOW_EXPERIMENT_ID=9"},
		`MLFLOW_EXPERIMENT_NAME is "other"`:         {uri(200, foundExperiment), "MLFLOW_EXPERIMENT_ID=7", "MLFLOW_EXPERIMENT_NAME=other"},
		"MLFLOW_RUN_ID: the run abc is deleted":     {uri(200, `{"run": {"info": {"lifecycle_stage": "deleted"}}}`), "MLFLOW_RUN_ID=abc"},
		"MLFLOW_TRACKING_SERVER_CERT_PATH: open":    {uri(200, foundExperiment), "MLFLOW_TRACKING_SERVER_CERT_PATH=absent"},
		"an mlflow-tracking-server or an mlflow-ap": {"MLFLOW_TRACKING_URI=arn:aws:sagemaker:us-west-2:123456789012:domain/d"},
		"the workspace's https:// URL":              {"MLFLOW_TRACKING_URI=databricks"},
		"profiles are not read":                     {"MLFLOW_TRACKING_URI=databricks://team"},
		"must be an absolute path":                  {uri(400, `{"error_code": "INVALID_PARAMETER_VALUE"}`)},
		"no AWS credentials":                        {uri(200, foundExperiment), "MLFLOW_TRACKING_AWS_SIGV4=True"},
	} {
		setEnvironment(t, environment...)
		_, err := Connect(t.Context(), false, t.Errorf)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2222") {
			t.Errorf("%q: got %v, want %q", environment, err, want)
		}
	}
}

func TestOutageDoesNotStopResume(t *testing.T) {
	setEnvironment(t, "MLFLOW_TRACKING_URI="+serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	warnings := 0
	if _, err := Connect(t.Context(), true, func(string, ...any) { warnings++ }); err != nil || warnings != 1 {
		t.Errorf("got %v and %d warnings, want only a warning", err, warnings)
	}
}

func TestCredentialsAndTLS(t *testing.T) {
	var got string
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got = r.Header.Get("Authorization") + r.Header.Get("X-MLflow-Workspace") + " " + r.URL.Path
		io.WriteString(w, foundExperiment)
	}))
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	writeFile(t, ca, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	for want, environment := range map[string][]string{
		"Bearer t":   {"MLFLOW_TRACKING_TOKEN=t\n", "MLFLOW_TRACKING_SERVER_CERT_PATH=" + ca},
		"Basic dTpw": {"MLFLOW_TRACKING_TOKEN=t", "MLFLOW_TRACKING_USERNAME=u", "MLFLOW_TRACKING_PASSWORD=p", "MLFLOW_TRACKING_INSECURE_TLS=true"},
		"team":       {"MLFLOW_WORKSPACE=team", "MLFLOW_TRACKING_SERVER_CERT_PATH=" + ca},
	} {
		setEnvironment(t, append(environment, "MLFLOW_TRACKING_URI="+server.URL+"/prefix/")...)
		if _, err := Connect(t.Context(), false, t.Errorf); err != nil || got != want+" /prefix/api/2.0/mlflow/experiments/get-by-name" {
			t.Errorf("%q: got %q and %v, want %q", environment, got, err, want)
		}
	}
}

// validSignature recomputes a SigV4 signature without the AWS SDK.
func validSignature(r *http.Request, secret, region, service, signedHeader string) bool {
	m := regexp.MustCompile(`^AWS4-HMAC-SHA256 Credential=key/(\d{8})/\S+, SignedHeaders=(\S+), Signature=(\w+)$`).FindStringSubmatch(r.Header.Get("Authorization"))
	body, _ := io.ReadAll(r.Body)
	hash := fmt.Sprintf("%x", sha256.Sum256(body))
	if m == nil || r.Header.Get("X-Amz-Content-Sha256") != hash || !slices.Contains(strings.Split(m[2], ";"), signedHeader) {
		return false
	}
	r.Header.Set("Host", r.Host)
	canonical := r.Method + "\n" + r.URL.EscapedPath() + "\n" + r.URL.RawQuery + "\n"
	for name := range strings.SplitSeq(m[2], ";") {
		canonical += name + ":" + r.Header.Get(name) + "\n"
	}
	scope := []string{m[1], region, service, "aws4_request"}
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", r.Header.Get("X-Amz-Date"),
		strings.Join(scope, "/"), sha256.Sum256([]byte(canonical+"\n"+m[2]+"\n"+hash)))
	key := []byte("AWS4" + secret)
	for _, part := range append(scope, text) {
		mac := hmac.New(sha256.New, key)
		io.WriteString(mac, part)
		key = mac.Sum(nil)
	}
	return fmt.Sprintf("%x", key) == m[3]
}

func TestSageMakerSignature(t *testing.T) {
	for _, c := range []struct{ resource, host, service, header string }{
		{"mlflow-tracking-server/a", "us-west-2.experiments.sagemaker.aws", "sagemaker-mlflow", "x-mlflow-sm-tracking-server-arn"},
		{"mlflow-app/b", "mlflow.sagemaker.us-west-2.app.aws", "sagemaker", "x-sm-mlflow-app-arn"},
	} {
		arn := "arn:aws:sagemaker:us-west-2:123456789012:" + c.resource
		setEnvironment(t, "MLFLOW_TRACKING_URI="+arn, "MLFLOW_EXPERIMENT_NAME=a b+c/é", "AWS_REGION=eu-west-1", "AWS_ACCESS_KEY_ID=key", "AWS_SESSION_TOKEN=session")
		if address, _, err := endpoint(t.Context(), arn); err != nil || address != "https://"+c.host {
			t.Errorf("%s: got %s and %v, want %s", arn, address, err, c.host)
		}
		t.Setenv("SAGEMAKER_MLFLOW_CUSTOM_ENDPOINT", serve(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Header.Get(c.header) != arn || !validSignature(r, "right", "us-west-2", c.service, c.header):
				w.WriteHeader(http.StatusForbidden)
			case r.Method == http.MethodGet:
				http.Error(w, `{"error_code": "RESOURCE_DOES_NOT_EXIST"}`, http.StatusNotFound)
			default:
				io.WriteString(w, `{"experiment_id": "7"}`)
			}
		}))
		for _, secret := range []string{"right", "wrong"} {
			t.Setenv("AWS_SECRET_ACCESS_KEY", secret)
			if _, err := Connect(t.Context(), false, t.Errorf); (err == nil) != (secret == "right") {
				t.Errorf("%s with the %s secret: %v", arn, secret, err)
			}
		}
	}
}

func TestCursor(t *testing.T) {
	const header = "step,loss,eval_loss,time_total_s\n"
	dir, c := t.TempDir(), cursor{}
	for _, step := range []struct {
		file, want string
		fail       bool
	}{
		{file: header + "1,2.5,,0.5\n2,2.", want: "[{loss 2.5 500 1}]"},
		{file: header + "1,2.5,,0.5\n2,2.25,,1\n", want: "[{loss 2.25 1000 2}]", fail: true},
		{file: header + "1,2.5,,0.5\n2,2.25,,1\n2,,NaN,2\n", want: "[{loss 2.25 1000 2} {eval_loss NaN 2000 2}]"},
		{file: header + "1,2.5,,0.5\n2,2.25,,1\n2,,NaN,2\n"},
		{file: header + "1,2.5,,0.5\n2,+Inf,,7\n3,-Inf,,8\n", want: "[{loss 2.5 500 1} {loss Infinity 7000 2} {loss -Infinity 8000 3}]"},
		{file: header + "1,2.5,,0.5\n", want: "[{loss 2.5 500 1}]"},
	} {
		writeFile(t, filepath.Join(dir, "progress.csv"), step.file)
		var got string
		err := c.advance(t.Context(), dir, time.UnixMilli(0), func(batch []metric) error {
			got += fmt.Sprint(batch)
			if step.fail {
				return errors.ErrUnsupported
			}
			return nil
		})
		if got != step.want || (err != nil) != step.fail {
			t.Errorf("%q: sent %s with %v, want %s", step.file, got, err, step.want)
		}
	}

	writeFile(t, filepath.Join(dir, "progress.csv"), header+strings.Repeat("1,2,3,4\n", 1234))
	var total, largest int
	err := c.advance(t.Context(), dir, time.Now(), func(batch []metric) error {
		total, largest = total+len(batch), max(largest, len(batch))
		return nil
	})
	if err != nil || total != 2468 || largest > maxMetrics {
		t.Errorf("sent %d metrics in batches of up to %d, with %v", total, largest, err)
	}
}

func TestIdentityFollowsUnfinishedRun(t *testing.T) {
	write := func(day int, resumable bool, from string) string {
		dir := t.TempDir()
		writeFile(t, dir+"/run.json", fmt.Sprintf(`{"started": "2026-01-0%dT00:00:00Z", "resumable": %t}`, day, resumable))
		writeFile(t, dir+"/config.yaml", fmt.Sprintf("run: {checkpoint: {resume_from: %q}}", from))
		return dir
	}
	unfinished := write(1, true, "")
	for dir, day := range map[string]int{
		write(3, false, write(2, true, unfinished)):      1,
		write(3, false, write(2, false, "")):             3,
		write(3, false, unfinished+"/checkpoint_000005"): 3,
	} {
		d, err := readRunDir(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		if got := d.identity(t.Context()); got != fmt.Sprintf("2026-01-0%dT00:00:00Z", day) {
			t.Errorf("resuming %s: identity %s, want day %d", d.settings, got, day)
		}
	}
}

// An earlier launcher changed both settings. This one has the first value of one again.
func TestChangedTagFollowsRestoredSetting(t *testing.T) {
	var logged strings.Builder
	setEnvironment(t, "MLFLOW_RUN_ID=r", "MLFLOW_TRACKING_URI="+serve(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(&logged, r.Body)
		io.WriteString(w, `{"run": {"info": {"run_id": "r", "experiment_id": "7", "lifecycle_stage": "active"}, "data": {
			"params": [{"key": "restored", "value": "1"}, {"key": "kept", "value": "1"}],
			"tags": [{"key": "changed.restored", "value": "2"}, {"key": "changed.kept", "value": "2"}]}}}`)
	}))
	dir := t.TempDir()
	writeFile(t, dir+"/run.json", `{"started": "2026-01-01T00:00:00Z"}`)
	writeFile(t, dir+"/config.yaml", "{restored: 1, kept: 2}")
	_, err := Upload(t.Context(), dir)
	got := logged.String()
	if err != nil || !strings.Contains(got, `{"key":"changed.restored","value":"1"}`) || strings.Contains(got, "kept") {
		t.Errorf("logged %s, with %v", got, err)
	}
}
