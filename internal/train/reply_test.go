package train

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
)

func TestTunedBaseModelStopsInTransformers(t *testing.T) {
	python := os.Getenv("GOFSDP_PYTHON")
	if python == "" {
		t.Skip("needs transformers: run make test-huggingface")
	}
	w := work(t)
	w.Data.VocabSize = 257
	_, _, errs, base := together(t, w, 1, sharded(fsdp.NoShard), nil, nil)
	err := errors.Join(errs[0], os.Remove(filepath.Join(base, "generation_config.json")))
	for name, content := range map[string]string{
		"tokenizer_config.json": `{"tokenizer_class": "PreTrainedTokenizerFast", "eos_token": "<|endoftext|>", "additional_special_tokens": ["<|end|>"], "chat_template": "stale"}`,
		"chat_template.jinja":   "stale",
		"turns.jinja":           "{% for m in messages %}{{ m.role[0] }}:{{ m.content }}<|end|>{% endfor %}{% if add_generation_prompt %}a:{% endif %}",
		"chats.jsonl": `{"messages": [{"role": "user", "content": "Ping?"}, {"role": "assistant", "content": "Pong."}]}` + "\n" +
			`{"messages": [{"role": "user", "content": "Tick?"}, {"role": "assistant", "content": "Tock."}]}`,
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(base, name), []byte(content), 0o666))
	}
	if err != nil {
		t.Fatal(err)
	}
	w.Model = base
	w.Train.Steps = 200
	w.Train.Batch = 4
	w.Data = data.Settings{
		Path: []string{filepath.Join(base, "chats.jsonl")}, ChatTemplate: filepath.Join(base, "turns.jinja"),
		SequenceLength: 32, Tokenizer: data.TokenizerModel, CacheDir: w.Data.CacheDir,
	}
	_, _, errs, tuned := together(t, w, 2, sharded(fsdp.FullShard), nil, nil)
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), python, "../../tools/golden/chat/reply.py", tuned, "Ping?")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	var got map[string]string
	if err := errors.Join(err, json.Unmarshal(out, &got)); err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"prompt": "u:Ping?<|end|>a:", "generate": "Pong.<|end|>", "pipeline": "Pong."}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("transformers (-want +got):\n%s", diff)
	}
}
