// Package inputs lists the local files and directories that a config reads, so that
// a client can upload and check them before a cluster starts. It also checks the config's prompts for typing mistakes.
package inputs

import (
	"cmp"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// Kind says how an input is read.
type Kind int

const (
	File       Kind = iota // one file
	Dataset                // a file, directory or glob
	Model                  // a model's or an adapter's directory
	Base                   // the directory of an adapter's base
	Metadata               // a file, or a model's directory without its weights
	Checkpoint             // a checkpoint or run directory
	Reward                 // a Python file, or a file, directory or wheel that it needs
	ImageRoot              // the directory of images
)

// Input is a local path in a config.
type Input struct {
	Key  string // such as data.path; for a Base, the file and field
	Path string // as written: absolute or relative, and for a Dataset possibly a glob
	Kind Kind

	tag     configkey.Kind // as its key declares
	rows    data.Settings  // how a Dataset is read
	weights []string       // the files with the weights of a Model or Base that the job loads
	specs   []string       // the rewards, tools and environment that a Python file defines
	modules []string       // the local files that it imports
	wheel   pydeps.Package // if it is one
}

// List returns the config's local paths, without built-in names, Hub names and URIs. A
// name such as a/b is a Hub name unless it exists in dir, where relative paths resolve.
func List(cfg *config.Config, dir string) []Input {
	var list []Input
	add := func(in Input) {
		if in.Path != "" && !strings.Contains(in.Path, "://") {
			if in.Kind == Base || in.Kind == Model && cfg.Train.Weights != "fresh" {
				in.weights = weightFiles(filepath.Join(dir, in.Path))
			}
			list = append(list, in)
		}
	}
	kinds := configkey.Downloadable | configkey.Hardware | configkey.Checkpoint
	if cfg.Data.Random() {
		kinds &^= configkey.Data
	}
	for _, key := range configkey.Inputs(cfg, kinds) {
		for _, value := range key.Values() {
			kind, isPath := classify(key.Kind, value, dir)
			if !isPath {
				continue
			}
			add(Input{Key: key.Key, Path: value, Kind: kind, tag: key.Kind, rows: fetch.RowSettings(cfg.Data, key)})
			if key.Kind == configkey.Model && cfg.Train.LoRA.BaseModel == "" {
				add(Input{Key: path.Join(value, hfcache.AdapterConfigFile) + ": base_model_name_or_path", Path: basePath(value, dir), Kind: Base})
			}
		}
	}
	return append(list, listRewards(cfg, dir)...)
}

// classify returns how a key's value is read. isPath is false for a keyword, a built-in name or a Hub name.
func classify(tag configkey.Kind, value, dir string) (_ Kind, isPath bool) {
	onHub := hfcache.IsHubName(value) && !exists(dir, value)
	switch tag {
	case configkey.Model:
		_, builtin := model.Builtin(value)
		return Model, !builtin && !onHub
	case configkey.Base:
		if filepath.IsAbs(value) { // it is on the cluster, like a model with such a path
			return Model, true
		}
		return Base, !onHub
	case configkey.Images:
		return ImageRoot, true
	case configkey.Tokenizer:
		return Metadata, value != data.TokenizerModel && value != data.TokenizerTrain
	case configkey.Template:
		return Metadata, !onHub || !fetch.IsHubTemplate(value)
	case configkey.Hardware:
		return File, hardware.IsFile(value)
	case configkey.Checkpoint:
		return Checkpoint, true
	}
	return Dataset, value != data.RandomTokens && value != data.GoSource && value != data.Stories
}

// BaseOf returns the base of a run's adapter, or "" if its model is no adapter or the base is unknown.
// A base in this machine's Hub cache is given by its Hub name, since nodes download it.
func BaseOf(cfg *config.Config) string {
	return cmp.Or(cfg.Train.LoRA.BaseModel, recordedBase(cfg.Model))
}

func recordedBase(name string) string {
	f := openAdapter(name)
	if f == nil {
		return ""
	}
	base, _, _ := f.LocateBase()
	return cmp.Or(f.Base.CachedHubName(), base)
}

// openAdapter returns nil if name is no valid adapter.
func openAdapter(name string) (f *peft.Folder) {
	if dir := peft.Find(name); dir != "" {
		f, _ = peft.OpenFolder(dir)
	}
	return f
}

// basePath returns the directory in which the nodes look for the base of an adapter, or ""
// if there is nothing to upload or check.
func basePath(name, dir string) string {
	if !filepath.IsAbs(name) {
		name = filepath.Join(dir, name)
	} else if filepath.IsAbs(recordedBase(name)) { // both are on the cluster
		return ""
	}
	if f := openAdapter(name); f != nil {
		return f.BaseInCopy(dir)
	}
	return ""
}

// Expand returns the clean, slash-separated paths in dir that the input names, dead
// links included. A directory of Metadata expands to its files. A path that is absolute
// or leaves dir matches nothing.
func (in Input) Expand(dir string) []string {
	name := path.Clean(filepath.ToSlash(in.Path))
	var names []string
	switch {
	case !filepath.IsLocal(in.Path):
	case in.Kind == Metadata && isDir(dir, name):
		names = metadataIn(dir, name)
	case exists(dir, name):
		names = []string{name}
	case in.Kind != Dataset:
	case strings.Contains(name, "**"): // as package data expands it
		names, _ = doublestar.Glob(os.DirFS(dir), name, doublestar.WithFilesOnly(), doublestar.WithNoFollow(), doublestar.WithNoHidden())
	default:
		names, _ = fs.Glob(os.DirFS(dir), name) // the config's check rejects malformed patterns
		names = slices.DeleteFunc(names, func(match string) bool { return matchesHidden(name, match) })
	}
	return names
}

// matchesHidden reports whether a wildcard stands for the leading dot of an element of match. A shell's never does.
func matchesHidden(pattern, match string) bool {
	patterns := strings.Split(pattern, "/")
	for i, element := range strings.Split(match, "/") {
		if strings.HasPrefix(element, ".") && !strings.HasPrefix(patterns[i], ".") {
			return true
		}
	}
	return false
}

// Companions returns the files in dir that are read along with the input: the settings of a
// tokenizer.json, or the modules of a reward.
func (in Input) Companions(dir string) []string {
	if in.Kind == Reward {
		return in.modules
	}
	if in.Kind != Metadata || !filepath.IsLocal(in.Path) || filepath.Base(in.Path) != hfcache.TokenizerFile {
		return nil
	}
	return metadataIn(dir, filepath.ToSlash(filepath.Dir(in.Path)))
}

// Reads reports whether the input uses the file at this slash-separated path below a
// directory that it names.
func (in Input) Reads(name string) bool {
	switch {
	case strings.Contains("/"+strings.TrimSuffix(name, dataset.HiddenCard), "/."):
		return false
	case in.Kind == Dataset:
		return in.rows.Includes(path.Base(name))
	case in.Kind == Model || in.Kind == Base:
		isMetadata := slices.Contains(hfcache.MetadataFiles, name) || hfcache.IsNotice(name) || hfcache.IsNestedAdapterConfig(name)
		return isMetadata || slices.Contains(in.weights, name) || slices.Contains(hfcache.AdapterFiles, name)
	}
	return in.Kind == Checkpoint || in.Kind == Reward || in.Kind == ImageRoot
}

// weightFiles returns the files from which a model is loaded, as in safetensors.OpenDir.
func weightFiles(modelDir string) []string {
	if hfcache.Exists(filepath.Join(modelDir, hfcache.WeightsFile)) {
		return []string{hfcache.WeightsFile}
	}
	shards, _ := hfcache.Shards(modelDir)                         // model.Resolve reports an error
	return append(shards, hfcache.IndexFile, hfcache.WeightsFile) // the last may be a dead link
}

func metadataIn(dir, modelDir string) (names []string) {
	for _, base := range hfcache.MetadataFiles {
		if name := path.Join(modelDir, base); exists(dir, name) {
			names = append(names, name)
		}
	}
	return names
}

func exists(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}

func isDir(dir, name string) bool {
	info, err := os.Stat(filepath.Join(dir, name))
	return err == nil && info.IsDir()
}
