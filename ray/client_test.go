package ray

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// handlerTransport serves requests for all hosts in process.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

func clientOf(address string, h handlerTransport) *Client {
	return &Client{Address: address, Token: "secret", HTTP: &http.Client{Transport: h}}
}

func TestRedirects(t *testing.T) {
	for _, c := range []struct {
		from     string
		code     int
		location string
		want     string // the request that follows, or the error
	}{
		{"http://ray.test/old", 301, "/api/jobs/", "POST http://ray.test/api/jobs/"},
		{"http://ray.test/old", 302, "/new/api/jobs", "POST http://ray.test/new/api/jobs/"},
		{"http://ray.test/old", 307, "https://ray.test/api/jobs/", "POST https://ray.test/api/jobs/"},
		{"http://ray.test:8080/old", 308, "https://RAY.test:8443/api/jobs/", "POST https://RAY.test:8443/api/jobs/"},
		{"http://ray.test/old", 303, "/api/jobs/", "HTTP 303: redirected to http://ray.test with a change of method"},
		{"http://ray.test/old", 301, "https://other.test/ray/api/jobs/", "HTTP 301: redirected to another server, https://other.test/ray;"},
		{"http://ray.test/old", 307, "http://sub.ray.test/api/jobs/", "another server"},
		{"http://ray.test/old", 307, "http://ray.test:81/api/jobs/", "another server"},
		{"https://ray.test/old", 308, "http://ray.test/api/jobs/", "another server"},
		{"http://ray.test/old", 302, "/login?state=private", "redirected to http://ray.test/login, which is not Ray's API"},
		{"http://ray.test/old", 301, "/old/api/jobs/", "too many redirects"},
	} {
		var followed string
		err := clientOf(c.from, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/old/api/jobs/" {
				http.Redirect(w, r, c.location, c.code)
				return
			}
			followed = r.Method + " " + r.URL.String()
			if r.Header.Get("Authorization") == "Bearer secret" {
				io.Copy(w, r.Body) // has the submission ID
			}
		}).Submit(t.Context(), JobSpec{ID: "x"})
		if (err == nil) == (followed == "") {
			t.Errorf("%+v: followed %q with the error %v", c, followed, err)
		}
		wantText(t, fmt.Sprint(followed, err), c.want)
	}
}

func TestRepliesAreChecked(t *testing.T) {
	for _, body := range []string{"", "{}", "[]", "null", `{"submission_id":"other"}`, "\n<html>Sign in</html>"} {
		c := clientOf("http://ray.test", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) })
		errs := map[string]error{"Submit": c.Submit(t.Context(), JobSpec{ID: "x"}), "Stop": c.Stop(t.Context(), "x")}
		_, errs["Job"] = c.Job(t.Context(), "x")
		_, errs["Logs"] = c.Logs(t.Context(), "x")
		_, errs["HasGPUs"] = c.HasGPUs(t.Context())
		for method, err := range errs {
			if err == nil {
				t.Errorf("%s accepted the reply %q", method, body)
			}
		}
	}
}

func TestEnsurePackageChecksTheUpload(t *testing.T) {
	for want, h := range map[string]handlerTransport{
		"a web page": func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "<!DOCTYPE html>") },
		"the cluster does not have it": func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				http.NotFound(w, r)
			}
		},
	} {
		_, err := clientOf("http://ray.test", h).EnsurePackage(t.Context(), "digest", func() ([]byte, error) { return []byte("zip"), nil })
		wantText(t, fmt.Sprint(err), want)
	}
}
