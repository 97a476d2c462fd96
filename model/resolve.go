package model

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Source is where a model comes from.
type Source struct {
	Name       string // as requested
	Dir        string // the directory with config.json; empty for a built-in shape
	Config     Config
	HasWeights bool   // Dir has complete safetensors weights
	Revision   string // the commit of a Hub model; empty for others

	// WeightsErr is set if the model should have weights but they cannot be
	// loaded. Only callers that need no weights may ignore it.
	WeightsErr error
}

// Resolve finds a model on this machine, without using the network. The name is a built-in
// shape, a directory with a config.json (write ./tiny for one named like a built-in shape), or a
// Hub name in the Hugging Face cache, such as Qwen/Qwen2.5-1.5B or Qwen/Qwen2.5-1.5B@REVISION.
func Resolve(name string) (Source, error) {
	if c, ok := Builtin(name); ok {
		if hasWeights, _ := hfcache.CheckWeights(name); hasWeights {
			return Source{}, fmt.Errorf("model %q is both a built-in shape without weights and a directory here; write ./%[1]s for the directory, or rename it", name)
		}
		return Source{Name: name, Config: c}, nil
	}
	if info, err := os.Stat(name); err == nil {
		if dir := filepath.Dir(name); !info.IsDir() && hfcache.Exists(filepath.Join(dir, hfcache.CheckpointShard)) {
			return Source{}, hfcache.CheckpointError(dir)
		} else if !info.IsDir() && hfcache.IsAdapter(hfcache.In(dir)) {
			return Source{}, fmt.Errorf("model %q is a file; give the adapter's directory, %s", name, dir)
		} else if !info.IsDir() {
			return Source{}, fmt.Errorf("model %q is a file; give the directory that has config.json", name)
		}
		return fromDir(name, name)
	}
	if hfcache.IsHubName(name) {
		return fromCache(name)
	}
	if export := exportOfRun(filepath.Dir(filepath.Clean(name))); export != "" && strings.Contains(name, "/") {
		return Source{}, fmt.Errorf("model %q does not exist; did you mean %s?", name, export)
	}
	return Source{}, fmt.Errorf("model %q is neither a directory nor a Hub name such as Qwen/Qwen2.5-1.5B, nor a built-in shape, which are %s%s",
		name, strings.Join(BuiltinNames(), ", "), suggestion(name))
}

func suggestion(name string) string {
	if near := nearestBuiltin(name); near != "" {
		return fmt.Sprintf("; did you mean the built-in shape %s?", near)
	}
	return ""
}

// fromDir reads a directory in Hugging Face's layout.
func fromDir(name, dir string) (Source, error) {
	path := filepath.Join(dir, hfcache.ConfigFile)
	text, err := textfile.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Source{}, fmt.Errorf("model %q: there is no %s; %s", name, path, missingConfigHint(dir))
	}
	if err != nil {
		return Source{}, fmt.Errorf("model %q: %w", name, err)
	}
	if field, format := hfcache.Quantization(text); field != "" {
		return Source{}, fmt.Errorf("model %q cannot be used:\n%s: %s: weights that are stored quantized (%s) are not supported; %s. Remove the field only if the weights are 16-bit, as after a merge",
			name, path, field, format, hfcache.UnquantizedHint(dir))
	}
	src := Source{Name: name, Dir: dir}
	if src.Config, err = ParseConfig(text, path); err != nil {
		return Source{}, fmt.Errorf("model %q cannot be used:\n%w", name, err)
	}
	src.HasWeights, src.WeightsErr = hfcache.CheckWeights(dir)
	return src, nil
}

// exportOfRun returns the model, or else the adapter, that a run wrote to its directory, or "".
func exportOfRun(dir string) string {
	if export := filepath.Join(dir, "model"); hfcache.Exists(filepath.Join(export, hfcache.ConfigFile)) {
		return export
	}
	if export := filepath.Join(dir, "adapter"); hfcache.IsAdapter(hfcache.In(export)) {
		return export
	}
	return ""
}

func missingConfigHint(dir string) string {
	if export := exportOfRun(dir); export != "" {
		return "did you mean " + export + "?"
	}
	if shards, _ := fs.Glob(os.DirFS(dir), "checkpoint_*/"+hfcache.CheckpointShard); len(shards) > 0 {
		return hfcache.CheckpointError(dir).Error() // a run that exported no model
	}
	if hfcache.IsAdapter(hfcache.In(dir)) {
		return "this is an adapter, and a whole model is needed here: merge it with `gofsdp checkpoint export " + dir + " DIR`"
	}
	if hfcache.Exists(filepath.Join(dir, hfcache.AdapterWeightsFile)) {
		return "if this is an adapter, restore its " + hfcache.AdapterConfigFile
	}
	return "a model's directory has config.json, and its weights as model*.safetensors"
}

// fromCache looks up a Hub name in the Hugging Face cache.
func fromCache(name string) (Source, error) {
	repo, err := hfcache.Locate(name)
	if err != nil {
		return Source{}, fmt.Errorf("model %q: %w", name, err)
	}
	fix := fmt.Sprintf("download it with %q", repo.DownloadCommand(repo.Revision))
	if !hfcache.Exists(repo.Dir) {
		return Source{}, fmt.Errorf("model %q is neither a directory nor in the Hugging Face cache: there is no %s (%s); %s%s",
			name, repo.Dir, repo.Origin, fix, suggestion(repo.ID))
	}
	commit, err := repo.Commit()
	if err != nil {
		return Source{}, fmt.Errorf("model %q is in the Hugging Face cache, but not its revision %s: %w; %s", name, repo.Revision, err, fix)
	}
	snapshot := repo.Snapshot(commit)
	if config := filepath.Join(snapshot, hfcache.ConfigFile); !hfcache.Exists(config) {
		return Source{}, fmt.Errorf("model %q is in the Hugging Face cache, but incomplete: there is no %s; %s", name, config, fix)
	}
	src, err := fromDir(name, snapshot)
	if err != nil {
		return Source{}, err
	}
	src.Revision = commit
	if !src.HasWeights && src.WeightsErr == nil {
		src.WeightsErr = fmt.Errorf("the cached model %s has no weights; %s", snapshot, fix)
	}
	return src, nil
}
