package hf_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

// A saved state_dict has the names of the model in memory, which llama.cpp's converter skips.
func TestQwen25VLExportHasPublishedNames(t *testing.T) {
	published, saved := vlSource(t, "qwen2_5_vl"), vlSource(t, "qwen2_5_vl")
	files, err := safetensors.OpenDir(published.Dir)
	check(t, err)
	defer files.Close()
	inMemory := strings.NewReplacer("model.", "model.language_model.", "visual.", "model.visual.")
	tensors := map[string]tensor{}
	for _, name := range files.Names() {
		x, _ := files.Tensor(name)
		tensors[inMemory.Replace(name)] = tensor{typ: x.DType, shape: x.Shape, data: x.Data}
	}
	check(t, os.Rename(filepath.Join(directory{safetensors.SingleFile: tensors}.write(t), safetensors.SingleFile),
		filepath.Join(saved.Dir, safetensors.SingleFile)))

	x := hybridExport(t, saved)
	check(t, hubmodel.CheckExport(published.Dir, written(t, x)))
	if !x.Layout.SameSource(hybridExport(t, published).Layout) {
		t.Error("the layout depends on the source's names")
	}
	if got, want := layout.Estimate(saved), x.Layout.CopiedBytes(); got != want {
		t.Errorf("estimated %d bytes, want %d", got, want)
	}
}

func TestQwen25VLExportHasOnlyProcessorTemplate(t *testing.T) {
	src := vlSource(t, "qwen2_5_vl")
	check(t, os.Remove(filepath.Join(src.Dir, "chat_template.jinja")))
	check(t, os.WriteFile(filepath.Join(src.Dir, "chat_template.json"), []byte(`{"chat_template": "with images"}`), 0o666))
	check(t, os.WriteFile(filepath.Join(src.Dir, "tokenizer_config.json"), []byte(`{"chat_template": "text alone"}`), 0o666))
	out := written(t, hybridExport(t, src))
	for _, name := range []string{"chat_template.jinja", "tokenizer_config.json"} {
		if got := file(t, out, name); !strings.Contains(got, "with images") {
			t.Errorf("%s lacks the processor's template: %s", name, got)
		}
	}
}
