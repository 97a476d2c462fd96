package hf_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
)

// exportFrom returns an export whose source directory has these files.
func exportFrom(t *testing.T, files map[string]string) hf.Export {
	x := export(tiny(true))
	x.From = t.TempDir()
	for name, content := range files {
		check(t, os.WriteFile(filepath.Join(x.From, name), []byte(content), 0o666))
	}
	return x
}

func TestExportAddsStopTokens(t *testing.T) {
	const config = `{"bos_token_id": 1, "eos_token_id": 2, "pad_token_id": null}`
	for name, c := range map[string]struct {
		generation string
		want       map[string]any
	}{
		"no file": {"", map[string]any{"bos_token_id": 1.0, "eos_token_id": []any{2.0, 7.0}}},
		"one id":  {`{"eos_token_id": 2, "top_k": 20, "_from_model_config": true}`, map[string]any{"top_k": 20.0, "eos_token_id": []any{2.0, 7.0}}},
		"list":    {`{"eos_token_id": [9, 2]}`, map[string]any{"eos_token_id": []any{9.0, 2.0, 7.0}}},
		"null":    {`{"eos_token_id": null}`, map[string]any{"eos_token_id": []any{2.0, 7.0}}},
	} {
		files := map[string]string{"config.json": config}
		if c.generation != "" {
			files["generation_config.json"] = c.generation
		}
		x := exportFrom(t, files)
		x.StopTokens = []int32{7, 2, 7}
		dir := written(t, x)
		if diff := cmp.Diff(c.want, fields(t, dir, "generation_config.json")); diff != "" {
			t.Errorf("%s: generation_config.json (-want +got):\n%s", name, diff)
		}
		if diff := cmp.Diff(c.want["eos_token_id"], fields(t, dir, "config.json")["eos_token_id"]); diff != "" {
			t.Errorf("%s: config.json (-want +got):\n%s", name, diff)
		}
		resolved(t, dir)
	}
}

func TestExportKeepsSufficientGenerationSettings(t *testing.T) {
	const generation = `{"eos_token_id":[7,2],   "_from_model_config":true}`
	x := exportFrom(t, map[string]string{"generation_config.json": generation})
	x.StopTokens = []int32{2, 7}
	if got := file(t, written(t, x), "generation_config.json"); got != generation {
		t.Errorf("generation_config.json became %s", got)
	}
}

func TestExportReplacesChatTemplateInAllFiles(t *testing.T) {
	x := exportFrom(t, map[string]string{
		"chat_template.jinja":   "stale",
		"chat_template.json":    `{"chat_template": "stale"}`,
		"tokenizer_config.json": `{"eos_token": "</s>", "chat_template": [{"name": "default", "template": "stale"}]}`,
	})
	x.ChatTemplate = "<{{ messages }}>\n"
	dir := written(t, x)
	if got := file(t, dir, "chat_template.jinja"); got != x.ChatTemplate {
		t.Errorf("chat_template.jinja is %q", got)
	}
	if diff := cmp.Diff(map[string]any{"eos_token": "</s>", "pad_token": "</s>", "chat_template": x.ChatTemplate}, fields(t, dir, "tokenizer_config.json")); diff != "" {
		t.Errorf("tokenizer_config.json (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"chat_template.jinja", "config.json", "model.safetensors", "tokenizer_config.json"}, listing(t, dir)); diff != "" {
		t.Errorf("files (-want +got):\n%s", diff)
	}
}
