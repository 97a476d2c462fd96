package initconfig

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// This is the job of docs/recipes/images.md: 10,000 pages of 1,024 tokens, each with 340 of text. The
// processor enlarges tiny files to that size.
func TestPredictedImageJob(t *testing.T) {
	testtier.Full(t) // smaller tests cover the prediction for images
	testtier.Long(t)
	enterTempDir(t)
	var rows strings.Builder
	for i := range 10000 {
		writeFile(t, fmt.Sprintf("scans/%d.png", i), string(hubmodel.PNG(4, 4, uint64(i))))
		fmt.Fprintf(&rows, `{"messages": [{"role": "user", "content": "<image>Transcribe."}, {"role": "assistant", "content": "%0289d"}], "images": ["scans/%[1]d.png"]}`+"\n", i)
	}
	writeFile(t, "chats.jsonl", rows.String())
	must(t, hubmodel.Write("small", 2))
	must(t, hubmodel.AddImageSupport("small"))
	c, printed := initFromHub(t, "qwen3.5-9b", Options{LoRA: true, Set: []string{"train.epochs=1"}}, func(dir string) {
		for _, name := range []string{"tokenizer.json", "tokenizer_config.json", "chat_template.jinja"} {
			must(t, os.Rename(filepath.Join("small", name), filepath.Join(dir, name)))
		}
		writeFile(t, filepath.Join(dir, "preprocessor_config.json"), `{"size": {"shortest_edge": 1048576, "longest_edge": 16777216},
			"patch_size": 16, "merge_size": 2, "temporal_patch_size": 2, "image_mean": [0.5, 0.5, 0.5], "image_std": [0.5, 0.5, 0.5]}`)
	})
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", c.YAML())
	b.Set("scaling.hardware=g6.12xlarge")
	_, err := workload.Render(&cfg, b, deploy.Options{Name: "pages"})
	must(t, err)
	r, err := preflight.New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, func(string, ...any) {})
	must(t, err)
	var text, encoded bytes.Buffer
	must(t, r.Write(&text, true))
	t.Logf("%s\n%s\n%s", c.YAML(), printed, &text)
	must(t, r.Err())
	must(t, r.WriteJSON(&encoded))
	var got struct{ Job jobtime.Estimate }
	must(t, json.Unmarshal(encoded.Bytes(), &got))
	minutes := got.Job.Phase(progress.Training) / 60
	if minutes < 27 || minutes > 33 || !strings.Contains(text.String(), "vision encoder (frozen)") {
		t.Errorf("the epoch takes %.1f min, or the plan has no vision encoder", minutes)
	}
}
