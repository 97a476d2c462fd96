package hf_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/model"
)

// hybridSource writes a Qwen3.5 model whose tensors edit has changed; an empty name removes one.
// A text-only model has the decoder's part of config.json.
func hybridSource(t *testing.T, textOnly bool, edit func(name string, x *tensor) string) model.Source {
	t.Helper()
	dir := t.TempDir()
	check(t, hubmodel.Write(dir, 2))
	files, err := safetensors.OpenDir(dir)
	check(t, err)
	tensors := map[string]tensor{}
	for _, name := range files.Names() {
		old, _ := files.Tensor(name)
		x := tensor{typ: old.DType, shape: old.Shape, data: slices.Clone(old.Data)}
		if name = edit(name, &x); name != "" && !(textOnly && (strings.HasPrefix(name, "mtp.") || strings.Contains(name, "visual"))) {
			tensors[name] = x
		}
	}
	check(t, files.Close())
	check(t, os.Rename(filepath.Join(directory{safetensors.SingleFile: tensors}.write(t), safetensors.SingleFile),
		filepath.Join(dir, safetensors.SingleFile)))
	if textOnly {
		var outer map[string]json.RawMessage
		check(t, json.Unmarshal([]byte(file(t, dir, "config.json")), &outer))
		check(t, os.WriteFile(filepath.Join(dir, "config.json"), outer["text_config"], 0o666))
		check(t, os.Remove(filepath.Join(dir, "preprocessor_config.json")))
	}
	src, err := model.Resolve(dir)
	check(t, err)
	return src
}

func vlSource(t *testing.T, modelType string) model.Source {
	t.Helper()
	dir := t.TempDir()
	check(t, hubmodel.WriteVL(dir, modelType))
	src, err := model.Resolve(dir)
	check(t, err)
	return src
}

func unedited(name string, _ *tensor) string { return name }

func hybridExport(t *testing.T, src model.Source) hf.Export {
	t.Helper()
	w, err := hf.OpenWeights(src.Dir, src.Config)
	check(t, err)
	t.Cleanup(func() { check(t, w.Close()) })
	l, err := w.DigestLayout(t.Context())
	check(t, err)
	return hf.Export{
		Config: src.Config, From: src.Dir, Source: src.Dir, Layout: l, Type: safetensors.BF16, MaxShard: 100_000,
		Weight: func(param string, first int, dst []float32) error {
			w.Read(param, first, dst)
			return nil
		},
	}
}

func TestHybridExportKeepsSourceLayout(t *testing.T) {
	plainPrefix := func(name string, _ *tensor) string { return strings.Replace(name, "language_model.", "", 1) }
	for name, src := range map[string]model.Source{
		"multimodal":        hybridSource(t, false, unedited),
		"text-only, nested": hybridSource(t, true, unedited),
		"text-only":         hybridSource(t, true, plainPrefix),
		"without mtp": hybridSource(t, false, func(name string, _ *tensor) string {
			if strings.HasPrefix(name, "mtp.") {
				return ""
			}
			return name
		}),
		"Qwen2-VL":              vlSource(t, "qwen2_vl"),
		"Qwen2.5-VL":            vlSource(t, "qwen2_5_vl"),
		"Qwen3-VL":              vlSource(t, "qwen3_vl"),
		"Qwen3-VL with experts": vlSource(t, "qwen3_vl_moe"),
	} {
		t.Run(name, func(t *testing.T) {
			out := written(t, hybridExport(t, src))
			check(t, hubmodel.CheckExport(src.Dir, out))
			digests := map[string]bool{}
			for _, dir := range []string{src.Dir, out} {
				w, err := hf.OpenWeights(dir, src.Config)
				check(t, err)
				digest, err := w.Digest(t.Context())
				check(t, err)
				check(t, w.Close())
				digests[digest] = true
			}
			if len(digests) != 1 {
				t.Error("the exported decoder differs from the source's")
			}
		})
	}
}

func TestHybridExportRejectsOtherSource(t *testing.T) {
	x := hybridExport(t, hybridSource(t, false, unedited))
	x.Source = hybridSource(t, false, func(name string, x *tensor) string {
		if name == "mtp.fc.weight" {
			x.data[0]++
		}
		return name
	}).Dir
	says(t, hf.WriteHuggingFace(filepath.Join(t.TempDir(), "out"), x), x.Source, "are missing or differ")
}

func TestHybridTensorErrorsUseStoredNames(t *testing.T) {
	const mixer = "model.language_model.layers.0.linear_attn."
	src := hybridSource(t, false, func(name string, x *tensor) string {
		switch name {
		case mixer + "A_log":
			return ""
		case mixer + "conv1d.weight":
			x.shape = []int64{128, 4}
		}
		return name
	})
	_, err := hf.OpenWeights(src.Dir, src.Config)
	says(t, err, mixer+"A_log is missing", mixer+"conv1d.weight", "[128 1 4]")
	if lines := strings.Count(err.Error(), "\n"); lines != 2 {
		t.Errorf("the error has %d lines after its first, want one for each tensor:\n%v", lines, err)
	}
}

func TestExportRestoresPublishedTensorNames(t *testing.T) {
	published := hybridSource(t, false, unedited)
	for _, renames := range [][]string{
		{"model.visual.", "model.language_model.visual."},
		{"model.visual.", "model.language_model.visual.", "language_model.", "language_model.language_model.language_model."},
		{"model.visual.", "visual.", "mtp.", "model.mtp."},
	} {
		x := hybridExport(t, hybridSource(t, false, func(name string, _ *tensor) string {
			return strings.NewReplacer(renames...).Replace(name)
		}))
		out := written(t, x)
		check(t, hubmodel.CheckExport(published.Dir, out))

		released := x // a checkpoint of an earlier release has the digest of the stored names
		released.Layout.Digest, released.Layout.StoredDigest = x.Layout.StoredDigest, ""
		if released.Layout.Digest == "" || released.Layout.Digest == x.Layout.Digest {
			t.Errorf("%q: the digests are %+v", renames, x.Layout)
		}
		written(t, released)
		x.Source = out // a run's export can replace its source
		written(t, x)
	}
}

func TestUndeclaredQuantizationGetsOneError(t *testing.T) {
	for old, name := range map[string]string{"proj.weight": "proj.qweight", "model.visual.": "vision_tower."} {
		src := hybridSource(t, false, func(stored string, _ *tensor) string { return strings.Replace(stored, old, name, 1) })
		_, err := hf.OpenWeights(src.Dir, src.Config)
		says(t, err, name, "use the 16-bit model")
		if strings.Contains(err.Error(), "\n") {
			t.Errorf("the error has several lines:\n%v", err)
		}
	}
}

func TestTransposedExpertsAreReadInAnyRange(t *testing.T) {
	const param, in, out = "model.layers.1.mlp.experts.gate_up_proj", 64, 48
	src := vlSource(t, "qwen3_vl_moe")
	files, err := safetensors.OpenDir(src.Dir)
	check(t, err)
	defer files.Close()
	stored, _ := files.Tensor(layout.Rename(param, true))
	values := make([]float32, 6*in*out)
	floats.Decode(values, stored.Data, stored.DType)
	x := hybridExport(t, src)
	for first, n := range map[int]int{0: len(values), 5: 3, 63: 2, in*out - 70: 2 * in * out, len(values) - 1: 1} {
		got := make([]float32, n)
		check(t, x.Weight(param, first, got))
		for i := first; i < first+n; i++ {
			if want := values[(i/(in*out)*in+i%in)*out+i/in%out]; got[i-first] != want {
				t.Fatalf("reading from %d: element %d is %v, want %v", first, i, got[i-first], want)
			}
		}
	}
}

func TestEstimateCountsVisionEncoderOfQwen3VL(t *testing.T) {
	src := vlSource(t, "qwen3_vl")
	if got, want := layout.Estimate(src), hybridExport(t, src).Layout.CopiedBytes(); got != want {
		t.Errorf("estimated %d bytes, want %d", got, want)
	}
}
