package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

// plainModel is a Llama of 6,832 parameters that continues "Ping?" with
// " Yes.<|im_end|>-MORE".
const plainModel = "testdata/plain"

// completeModel implements the script command "model DIR...". It copies
// plainModel into each directory; the fields of JSON files that are already there
// override the model's.
func completeModel(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "model DIR...")
	files, err := os.ReadDir(plainModel)
	ts.Check(err)
	for _, dir := range args {
		ts.Check(os.MkdirAll(ts.MkAbs(dir), 0o777))
		for _, f := range files {
			content, err := os.ReadFile(filepath.Join(plainModel, f.Name()))
			ts.Check(err)
			path := filepath.Join(ts.MkAbs(dir), f.Name())
			if overrides, err := os.ReadFile(path); err == nil {
				var fields map[string]json.RawMessage
				ts.Check(json.Unmarshal(content, &fields))
				ts.Check(json.Unmarshal(overrides, &fields))
				content, err = json.Marshal(fields)
				ts.Check(err)
			}
			ts.Check(os.WriteFile(path, content, 0o666))
		}
	}
}

// serveHub implements the script command "hub NAME DIR". It publishes a model on
// a local Hub, points the environment at it and sets $COMMIT.
func serveHub(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 2, "hub NAME DIR")
	var hub hubtest.Hub
	commit, err := hub.Add(args[0], ts.MkAbs(args[1]), "")
	ts.Check(err)
	server := httptest.NewServer(&hub)
	ts.Defer(server.Close)
	ts.Setenv("HF_ENDPOINT", server.URL)
	ts.Setenv("HF_HUB_OFFLINE", "0")
	ts.Setenv("COMMIT", commit)
}

// serveReply implements "server REPLY", which sets $SERVER to an OpenAI-compatible server that gives every chat that reply.
func serveReply(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "server REPLY")
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/models", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"data": [{"id": "tuned"}]}`) })
	mux.HandleFunc("POST /v1/chat/completions", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"choices": [{"message": {"role": "assistant", "content": %q}, "finish_reason": "stop"}]}`, args[0])
	})
	server := httptest.NewServer(mux)
	ts.Defer(server.Close)
	ts.Setenv("SERVER", server.URL+"/v1")
}

// writeQwen35 implements "qwen35 DIR", which writes a random model in the Hub's multimodal layout.
func writeQwen35(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "qwen35 DIR [TEMPLATE_KIND]")
	ts.Check(hubmodel.Write(ts.MkAbs(args[0]), 4))
	if len(args) > 1 { // one of hubmodel.ThinkingKinds
		ts.Check(os.WriteFile(filepath.Join(ts.MkAbs(args[0]), "chat_template.jinja"), []byte(hubmodel.ThinkingTemplate(args[1])), 0o666))
	}
}

// writeExperts implements "experts MODEL_TYPE DIR", which writes a random mixture of experts.
func writeExperts(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 2, "experts MODEL_TYPE DIR")
	ts.Check(hubmodel.WriteExperts(ts.MkAbs(args[1]), args[0]))
}

// writeVL implements "vl MODEL_TYPE DIR", which writes a random model with hubmodel.WriteVL.
func writeVL(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 2, "vl MODEL_TYPE DIR")
	ts.Check(hubmodel.WriteVL(ts.MkAbs(args[1]), args[0]))
}

// writeImages implements "images DIR", which lets a written model read images, and writes 0.png to 3.png.
func writeImages(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "images DIR")
	ts.Check(hubmodel.AddImageSupport(ts.MkAbs(args[0])))
	for i := range 4 {
		ts.Check(os.WriteFile(ts.MkAbs(fmt.Sprint(i, ".png")), hubmodel.PNG(16, 12, uint64(i)), 0o666))
	}
}

// sameLayout implements "same-layout SOURCE EXPORT".
func sameLayout(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 2, "same-layout SOURCE EXPORT")
	ts.Check(hubmodel.CheckExport(ts.MkAbs(args[0]), ts.MkAbs(args[1])))
}
