package rayjob

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle/bundletest"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// serveGatedHub serves open and gated repositories of each kind, and gives this machine
// the token. It returns the endpoint.
func serveGatedHub(t *testing.T) string {
	folder := func(files ...string) string {
		dir := t.TempDir()
		for i := 0; i < len(files); i += 2 {
			check(t, os.WriteFile(filepath.Join(dir, files[i]), []byte(files[i+1]), 0o666))
		}
		return dir
	}
	adapter := func(base string) string {
		return folder("adapter_config.json", `{"peft_type": "LORA", "r": 4, "base_model_name_or_path": "`+base+`"}`, "adapter_model.safetensors", "")
	}
	var h hubtest.Hub
	for owner, token := range map[string]string{"open": "", "gated": "right"} {
		for name, dir := range map[string]string{
			owner + "/model":              folder("config.json", "{}", "tokenizer_config.json", "{}"),
			owner + "/adapter":            adapter("open/model"),
			"datasets/" + owner + "/rows": folder("train.jsonl", "{}"),
		} {
			_, err := h.Add(name, dir, token)
			check(t, err)
		}
	}
	_, err := h.Add("open/adapter-of-gated", adapter("gated/model"), "")
	check(t, err)
	server := httptest.NewServer(&h)
	t.Cleanup(server.Close)
	for name, value := range map[string]string{
		"HF_ENDPOINT": server.URL, "HF_HUB_CACHE": t.TempDir(), "HF_HUB_OFFLINE": "0", "HF_TOKEN": "right",
	} {
		t.Setenv(name, value)
	}
	return server.URL
}

func TestPodsNeedHubAccess(t *testing.T) {
	podEndpoint := []string{"HF_ENDPOINT=" + serveGatedHub(t)}
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name := path.Base(r.URL.Path); name {
		case "right", "wrong":
			fmt.Fprintf(w, `{"data": {"HF_TOKEN": %q}}`, base64.StdEncoding.EncodeToString([]byte(name+"\n")))
		case "empty":
			io.WriteString(w, "{}")
		case "forbidden":
			w.WriteHeader(http.StatusForbidden)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer api.Close()
	s, err := open(Target{Name: "gofsdp-bot", Kubeconfig: kubeconfig(t, api.URL)}, io.Discard)
	check(t, err)
	type options = deploy.Options
	for _, c := range []struct {
		setting string
		options options
		want    string
	}{
		{"model=open/model", options{}, ""},
		{"model=open/adapter", options{}, ""},
		{"data.path=hf://datasets/open/rows", options{}, ""},
		{"model=gated/model", options{}, "error: pass --hf-token-secret"},
		{"model=gated/adapter", options{}, "error: model gated/adapter"},
		{"model=open/adapter-of-gated", options{}, "error: model gated/model"},
		{"data.chat_template=gated/model", options{}, "error: model gated/model"},
		{"data.path=hf://datasets/gated/rows", options{}, "error: dataset gated/rows"},
		{"data.validation=hf://datasets/gated/rows?split=train", options{}, "error: dataset gated/rows"},
		{"train.task.path=hf://datasets/gated/rows?split=train", options{}, "error: dataset gated/rows"},
		{"model=gated/model", options{HFTokenSecret: "right", Env: podEndpoint}, ""},
		{"model=gated/model", options{HFTokenSecret: "wrong", Env: podEndpoint}, "error: in the Secret wrong"},
		{"model=gated/model", options{HFTokenSecret: "wrong"}, ""}, // the pods use another endpoint
		{"model=gated/model", options{HFTokenSecret: "forbidden", Env: podEndpoint}, ""},
		{"model=open/model", options{HFTokenSecret: "absent"}, "error: no Secret absent"},
		{"model=open/model", options{MLflowSecret: "absent"}, "error: no Secret absent"},
		{"model=open/model", options{HFTokenSecret: "empty"}, "error: no key HF_TOKEN"},
		{"model=gated/model", options{Env: []string{"HF_TOKEN_PATH=/fsx/token"}}, ""},
		{"model=gated/model", options{VolumeClaim: "v", Env: []string{"HF_HOME=/fsx/hf"}}, "warning: unless the claim has"},
		{"model=gated/model", options{RayCluster: "c"}, "warning: unless the pods of c"},
	} {
		r := request(t, c.options, c.setting)
		_, err := checkRemoteInputs(t.Context(), r)
		check(t, err)
		var got strings.Builder
		if err := s.checkPodAccess(t.Context(), r, &got); exit.Code(t.Context(), err) == exit.Usage {
			fmt.Fprint(&got, "error: ", err)
		} else {
			check(t, err)
		}
		severity, part, _ := strings.Cut(c.want, " ")
		if !strings.HasPrefix(got.String(), severity) || !strings.Contains(got.String(), part) || (got.Len() == 0) != (c.want == "") {
			t.Errorf("%s with %+v: got %q, want %q", c.setting, c.options, &got, c.want)
		}
	}
}

func TestS3InputsSizeWorkerDisk(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", fmt.Sprint(200<<30))
	}))
	defer server.Close()
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL": server.URL, "AWS_ENDPOINT_URL_S3": server.URL, "AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_PROFILE": "",
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
	} {
		t.Setenv(name, value)
	}
	_, err := render(t.Context(), request(t, deploy.Options{WorkerDisk: "100Gi"}, "data.path=s3://bucket/rows.jsonl"))
	if err == nil || !strings.Contains(err.Error(), "--worker-disk: 100Gi is less than the 200 GiB") {
		t.Errorf("got %v, want a refusal of --worker-disk", err)
	}
}

func TestBinaryMustSuitPods(t *testing.T) {
	testtier.Long(t)
	noCgo, musl := bundletest.Program{Setting: "CGO_ENABLED=0"}, bundletest.Program{Loader: "/lib/ld-musl-x86_64.so.1"}
	for _, c := range []struct {
		binary  bundletest.Program
		device  string
		options deploy.Options
		refused bool
	}{
		{noCgo, "auto", deploy.Options{}, true},
		{noCgo, "cpu", deploy.Options{}, false},
		{noCgo, "auto", deploy.Options{RayCluster: "c"}, false},
		{noCgo, "cuda", deploy.Options{RayCluster: "c"}, true},
		{musl, "auto", deploy.Options{}, true},
		{musl, "auto", deploy.Options{Image: "sha256:" + strings.Repeat("a", 64)}, true},
		{musl, "auto", deploy.Options{Image: "mine:1"}, false},
	} {
		r := request(t, c.options)
		r.Binary = filepath.Join(t.TempDir(), "gofsdp")
		check(t, os.WriteFile(r.Binary, c.binary.Bytes(), 0o777))
		if err := submission(rendered(t, c.options, "scaling.device="+c.device), r).Check(); (err != nil) != c.refused {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
