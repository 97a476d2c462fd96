package mlflow

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

// receivedFiles is a server's uploads by path: the Authorization header, then the content.
type receivedFiles map[string]string

func (files receivedFiles) put(_ http.ResponseWriter, r *http.Request) {
	content, _ := io.ReadAll(r.Body)
	files[r.URL.Path] = r.Header.Get("Authorization") + "|" + string(content)
}

// uploadTo uploads an unredacted run to an experiment with this artifact root. It returns
// the page and the bodies of the API requests.
func uploadTo(t *testing.T, files receivedFiles, root string, environment ...string) (page, logged string, err error) {
	setEnvironment(t, append(environment, "MLFLOW_RUN_ID=r", "MLFLOW_TRACKING_TOKEN=tracking-token", "MLFLOW_TRACKING_URI="+serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			files.put(w, r)
			return
		}
		body, _ := io.ReadAll(r.Body)
		logged += string(body)
		fmt.Fprintf(w, `{"run": {"info": {"run_id": "r", "experiment_id": "7", "lifecycle_stage": "active", "artifact_uri": %q}}}`, root)
	}))...)
	dir := t.TempDir()
	writeFile(t, dir+"/run.json", `{"started": "2026-01-01T00:00:00Z", "ended": "2026-01-01T00:01:00Z", "note": "https://me:hunter2222@host", "dataset_revisions": {"o/n@main": "abc"}}`)
	writeFile(t, dir+"/config.yaml", "data: {path: ['hf://datasets/o/n?config=en']}\nrun: {note: 'https://me:hunter2222@host'}")
	writeFile(t, dir+"/report.html", "<p>https://host/?a=1&amp;sig=hunter2222</p>")
	page, err = Upload(t.Context(), dir)
	return page, logged, err
}

func TestArtifactRoots(t *testing.T) {
	files := receivedFiles{}
	other := serve(t, files.put)
	minio := []string{"MLFLOW_S3_ENDPOINT_URL=" + other, "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret", "AWS_ENDPOINT_URL=" + serve(t, http.NotFound)}
	for _, c := range []struct {
		root, path, authorization string
		environment               []string
	}{
		{"mlflow-artifacts:/7/r", "/api/2.0/mlflow-artifacts/artifacts/7/r", "Bearer", nil},
		{strings.Replace(other, "http", "mlflow-artifacts", 1) + "/7/r", "/api/2.0/mlflow-artifacts/artifacts/7/r", "Bearer", nil},
		{other + "/files/r/", "/files/r", "Bearer", nil},
		{strings.Replace(other, "127.0.0.1", "localhost", 1) + "/r", "/r", "|", nil},
		{"s3://bucket/7/r", "/bucket/7/r", "AWS4-HMAC-SHA256", minio},
	} {
		clear(files)
		if _, _, err := uploadTo(t, files, c.root, c.environment...); err != nil {
			t.Errorf("%s: %v", c.root, err)
		}
		for _, a := range artifacts {
			got := files[c.path+"/"+a.name]
			if !strings.HasPrefix(got, c.authorization) || !strings.Contains(got, "REDACTED") || strings.Contains(got, "hunter2222") {
				t.Errorf("%s: %s arrived as %q; want it redacted, with the authorization %q", c.root, a.name, got, c.authorization)
			}
		}
	}
	for root, want := range map[string]string{"dbfs:/databricks/mlflow-tracking/7": "dbfs: artifact storage is not supported", "/srv/mlruns/7": "--serve-artifacts"} {
		if _, _, err := uploadTo(t, files, root); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", root, err, want)
		}
	}
}

func TestWorkspaceLinkAndDatasetTags(t *testing.T) {
	page, logged, err := uploadTo(t, receivedFiles{}, "mlflow-artifacts:/7/r", "MLFLOW_WORKSPACE=team")
	if err != nil || !strings.HasSuffix(page, "/#/experiments/7/runs/r?workspace=team") {
		t.Errorf("got the page %s and %v", page, err)
	}
	for _, want := range []string{`{"key":"dataset_revisions","value":"{\"o/n@main\":\"abc\"}"}`, "hf://datasets/o/n?config=en"} {
		if !strings.Contains(logged, want) {
			t.Errorf("%s is not in %s", want, logged)
		}
	}
}
