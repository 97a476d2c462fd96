package hfcache

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// File names in a model directory.
const (
	ConfigFile    = "config.json"
	TokenizerFile = "tokenizer.json"
	WeightsFile   = "model.safetensors"
	IndexFile     = "model.safetensors.index.json"
)

// File names in an adapter's directory.
const (
	AdapterConfigFile  = "adapter_config.json"
	AdapterWeightsFile = "adapter_model.safetensors"
	AdapterBaseFile    = "gofsdp_base.json" // what PEFT's format does not record about the base
)

// AdapterFiles are the files of an adapter, apart from Companions.
var AdapterFiles = []string{AdapterConfigFile, AdapterBaseFile, AdapterWeightsFile}

// IsAdapter reports whether a directory, whose files has knows, is an adapter. One that
// also holds a whole model or a checkpoint is not.
func IsAdapter(has func(file string) bool) bool {
	return has(AdapterConfigFile) && !has(CheckpointShard) && !(has(ConfigFile) && (has(WeightsFile) || has(IndexFile)))
}

// IsNestedAdapterConfig reports whether a file of a model, by its slash-separated path, is the
// configuration of an adapter in a subdirectory. A trainer's checkpoints do not count.
func IsNestedAdapterConfig(file string) bool {
	dir, name, _ := strings.Cut(file, "/")
	return name == AdapterConfigFile && filepath.IsLocal(file) &&
		!strings.HasPrefix(dir, "checkpoint") && !strings.HasSuffix(dir, "checkpoint")
}

// In returns a function that reports whether dir has a file.
func In(dir string) func(file string) bool {
	return func(file string) bool { return Exists(filepath.Join(dir, file)) }
}

// FreshHint ends an error about unavailable weights.
const FreshHint = " (to train from random weights instead, set train.weights: fresh)"

// SeparateHint ends an error about a directory with both a model and an adapter.
const SeparateHint = "move the adapter_* files to a directory of their own, and name the one that you mean"

// CheckpointShard is a file that every gofsdp checkpoint has, and no model.
const CheckpointShard = "rank-00000.safetensors"

// ErrCheckpoint marks a training checkpoint that was given as a model.
var ErrCheckpoint = errors.New("holds a training checkpoint, not a model")

// CheckpointError explains how to use a checkpoint, or a run that has one, as a model.
func CheckpointError(dir string) error {
	return fmt.Errorf("%s %w; convert it with `gofsdp checkpoint export %s DIR`, or continue its run with `gofsdp train --resume`", dir, ErrCheckpoint, dir)
}

// Companions are the files that transformers' AutoTokenizer and generate read.
// TokenizerFile is downloaded last, so its presence implies the others.
var Companions = []string{
	"tokenizer_config.json", "special_tokens_map.json", "added_tokens.json",
	"vocab.json", "merges.txt", "tokenizer.model",
	"chat_template.jinja", "chat_template.json", "generation_config.json",
	TokenizerFile,
}

// PreprocessorFile holds the settings of a multimodal model's image processor.
const PreprocessorFile = "preprocessor_config.json"

// TokenizerConfigFile has a tokenizer's settings, and the record of how gofsdp has trained the model.
const TokenizerConfigFile = "tokenizer_config.json"

// The keys of that record.
const (
	RecordKey      = "gofsdp_rows"
	ImageTokensKey = "gofsdp_image_tokens" // the data.images.max_tokens of training
)

// ProcessorFiles are what transformers' AutoProcessor reads besides Companions. PreprocessorFile is
// downloaded last, so its presence implies the others.
var ProcessorFiles = []string{"processor_config.json", "video_preprocessor_config.json", PreprocessorFile}

// MetadataFiles are the files of a model besides its weights and notices, in the order of download.
var MetadataFiles = slices.Concat([]string{ConfigFile}, ProcessorFiles, Companions)

// Shards returns the sorted file names that the index in dir lists.
func Shards(dir string) ([]string, error) {
	path := filepath.Join(dir, IndexFile)
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	var index struct {
		Files map[string]string `json:"weight_map"`
	}
	if err := json.Unmarshal(text, &index); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if len(index.Files) == 0 {
		return nil, fmt.Errorf("%s: weight_map is empty", path)
	}
	shards := slices.Compact(slices.Sorted(maps.Values(index.Files)))
	for _, name := range shards {
		if !filepath.IsLocal(name) || name != filepath.Base(name) {
			return nil, fmt.Errorf("%s: weight_map: %q is outside the directory", path, name)
		}
	}
	return shards, nil
}

// CheckWeights reports whether dir has complete safetensors weights. It returns
// false without an error only if nothing in dir looks like weights, so that
// unusable weights never lead to a silent random initialization.
func CheckWeights(dir string) (bool, error) {
	if Exists(filepath.Join(dir, WeightsFile)) {
		return true, nil
	}
	shards, err := Shards(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if Exists(filepath.Join(dir, CheckpointShard)) {
			return false, CheckpointError(dir)
		}
		return false, findUnusedWeights(dir)
	}
	if err != nil {
		return false, err
	}
	missing := slices.DeleteFunc(shards, func(name string) bool { return Exists(filepath.Join(dir, name)) })
	if len(missing) > 0 {
		return false, fmt.Errorf("%s lists missing files: %s; download or copy them", filepath.Join(dir, IndexFile), strings.Join(missing, ", "))
	}
	return true, nil
}

// findUnusedWeights returns an error for the first weights file in dir or, as
// trainers leave them, in a subdirectory such as checkpoint-500.
func findUnusedWeights(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if problem := weightsProblem(e.Name()); problem != "" {
			return fmt.Errorf("%s: %s", path, problem)
		}
	}
	for _, e := range entries {
		sub := filepath.Join(dir, e.Name())
		files, _ := os.ReadDir(sub) // fails for all but readable directories
		for _, f := range files {
			if weightsProblem(f.Name()) != "" {
				return fmt.Errorf("%s: weights in a subdirectory are not loaded; use %s as the model", filepath.Join(sub, f.Name()), sub)
			}
		}
	}
	return nil
}

// trainerState are prefixes of files that trainers save beside the weights.
var trainerState = []string{"training_args", "optimizer", "scheduler", "rng_state", "scaler"}

// weightsProblem explains why a file that looks like weights cannot be loaded.
// It returns "" for other files.
func weightsProblem(name string) string {
	if name == WeightsFile || name == IndexFile {
		return "broken symbolic link; copy the model with cp -L, or download it again"
	}
	name = strings.ToLower(name)
	if slices.ContainsFunc(trainerState, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
		return ""
	}
	switch {
	case strings.HasPrefix(name, "adapter_model."):
		return "an adapter is loaded only from a directory with its " + AdapterConfigFile + "; restore that file, or merge the adapter into its base with merge_and_unload"
	case strings.HasSuffix(name, ".safetensors") && strings.Contains(name, "-of-"):
		return "the shard's index, " + IndexFile + ", is missing; download or copy it"
	case strings.Contains(name, ".safetensors"):
		return "weights are loaded only from " + WeightsFile + " or through " + IndexFile + "; rename the file if it is complete"
	}
	switch filepath.Ext(strings.TrimSuffix(name, ".index.json")) {
	case ".bin", ".pt", ".pth", ".ckpt", ".distcp", ".pkl", ".gguf", ".ggml", ".h5", ".keras", ".msgpack", ".onnx", ".npz", ".nemo":
		return "only safetensors weights are supported; convert the model with transformers' save_pretrained"
	}
	return ""
}

// WeightBytes returns the size of a model's weights without reading them: in float32 if the
// config.json in dir says so, and otherwise in 16 bits. dir may be empty.
func WeightBytes(dir string, params int64) int64 {
	if DeclaredType(dir) == Float32 {
		return 4 * params
	}
	return 2 * params
}

// Types of weights, as config.json names them.
const (
	BFloat16 = "bfloat16"
	Float32  = "float32"
)

// DeclaredType returns the type of the decoder's weights according to the config.json in dir, or "". dir may be empty.
func DeclaredType(dir string) string {
	type types struct {
		DType      string `json:"dtype"`
		TorchDType string `json:"torch_dtype"`
	}
	var config struct {
		types
		Text types `json:"text_config"`
	}
	content, err := textfile.Read(filepath.Join(dir, ConfigFile))
	if dir == "" || err != nil || json.Unmarshal(content, &config) != nil {
		return ""
	}
	return cmp.Or(config.Text.DType, config.Text.TorchDType, config.DType, config.TorchDType)
}
