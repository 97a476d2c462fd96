package starter

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func TestImages(t *testing.T) {
	enterTempDir(t)
	must(t, hubmodel.Write("model", 2))
	must(t, hubmodel.AddImageSupport("model"))
	for i := range 40 {
		writeFile(t, fmt.Sprintf("set/%d.png", i), string(hubmodel.PNG(32, 32, uint64(i))))
	}
	const tagged = `{"messages": [{"role": "user", "content": "<image>Q"}, {"role": "assistant", "content": "%d"}], "images": ["%[1]d.png"]}`
	for name, c := range map[string]struct {
		row, set, column, prompt string
		length                   int
	}{
		"tags":           {tagged, "", "images", "", 96},
		"a lower limit":  {tagged, "data.images.max_tokens=16", "images", "", 48},
		"no tags":        {strings.Replace(tagged, "<image>", "", 1), "", "images", "", 96},
		"ignored images": {strings.Replace(tagged, "<image>", "", 1), "data.images.column=", "", "", 32},
		"questions":      {`{"image": "%d.png", "question": "Q", "answer": "%[1]d"}`, "", "image", "{{ question }}", 96},
		"captions":       {`{"file_name": "%d.png", "text": "%[1]d"}`, "", "file_name", captionPrompt, 128},
		"links":          {strings.NewReplacer("<image>", "", `["`, `["https://example.invalid/`).Replace(tagged), "", "", "", 32},
	} {
		writeFile(t, "set/rows.jsonl", repeatRow(c.row, 40))
		written, err := New(t.Context(), Options{Model: "model", Data: []string{"set/rows.jsonl"}, Set: strings.Fields(c.set)}, t.Logf)
		must(t, err)
		var cfg config.Config
		var next strings.Builder
		b := config.Bind(&cfg)
		b.Load("run.yaml", written.YAML())
		must(t, errors.Join(b.Check(), written.WriteNextSteps(&next, "run.yaml")))
		written.Close()
		if d := cfg.Data; d.Images.Column != c.column || d.Template.Prompt != c.prompt || d.SequenceLength != c.length || strings.Contains(next.String(), "--image") != (c.column != "") {
			t.Errorf("%s: got column %q, prompt %q and length %d, and:\n%s", name, d.Images.Column, d.Template.Prompt, d.SequenceLength, &next)
		}
		if _, err := checkRun(t, cfg, 1); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	writeFile(t, "set/rows.jsonl", repeatRow(`{"image": "%d.png", "question": "Q", "answer": "%[1]d"}`, 40))
	c, err := New(t.Context(), Options{Model: "model", Data: []string{"set/rows.jsonl"}, Rewards: []string{"answer"}}, t.Logf)
	must(t, err)
	defer c.Close()
	if yaml := string(c.YAML()); !strings.Contains(yaml, "column: image ") || !strings.Contains(yaml, "40 images, mean 64 and largest 64 tokens") || c.volume.Images.MaxTokens != 64 {
		t.Errorf("for GRPO, got:\n%s", yaml)
	}

	writeModel(t, "text-model", chatML)
	writeFile(t, "set/rows.jsonl", repeatRow(tagged, 40))
	if _, err := New(t.Context(), Options{Model: "text-model", Data: []string{"set/rows.jsonl"}}, t.Logf); err == nil || !strings.Contains(err.Error(), "reads only text") {
		t.Errorf("for a model of text, got %v", err)
	}
}
