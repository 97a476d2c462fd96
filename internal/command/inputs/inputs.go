// Package inputs lists the local files and directories that a config reads, so that
// a client can upload and check them before a cluster starts.
package inputs

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/adapter"
	"github.com/gofsdp/gofsdp/internal/hfcache"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/model"
)

// Kind says how an input is read.
type Kind int

const (
	File       Kind = iota // one file
	Dataset                // a file, directory or glob
	Model                  // a model's directory
	Metadata               // a file, or a model's directory without its weights
	Checkpoint             // a checkpoint or run directory
)

// Input is a local path in a config.
type Input struct {
	Key  string // such as data.path
	Path string // as written: absolute or relative, and for a Dataset possibly a glob
	Kind Kind

	includes func(base string) bool // of a Dataset
}

// List returns the config's local paths, without built-in names, Hub names and URIs. A
// name such as a/b is a Hub name unless it exists in dir, where relative paths resolve.
func List(cfg *config.Config, dir string) []Input {
	var list []Input
	add := func(in Input, keywords ...string) {
		if in.Path != "" && !strings.Contains(in.Path, "://") && !slices.Contains(keywords, in.Path) {
			list = append(list, in)
		}
	}
	addDataset := func(key string, paths []string, s data.Settings) {
		for _, p := range paths {
			add(Input{key, p, Dataset, s.Includes}, data.RandomTokens, data.GoSource, data.Stories)
		}
	}
	if _, builtin := model.Builtin(cfg.Model); !builtin && (!hfcache.IsHubName(cfg.Model) || exists(dir, cfg.Model)) {
		add(Input{Key: "model", Path: cfg.Model, Kind: Model})
		add(Input{Key: "model", Path: localBase(cfg.Model, dir), Kind: Model})
	}
	if !cfg.Data.Random() {
		addDataset("data.path", cfg.Data.Path, cfg.Data)
		addDataset("data.validation", cfg.Data.Validation, cfg.Data)
		addDataset("train.task.path", cfg.Train.Task.Path, data.Settings{})
	}
	add(Input{Key: "data.tokenizer", Path: cfg.Data.Tokenizer, Kind: Metadata}, data.TokenizerModel, data.TokenizerTrain)
	if t := cfg.Data.ChatTemplate; !fetch.IsHubTemplate(t) || exists(dir, t) {
		add(Input{Key: "data.chat_template", Path: t, Kind: Metadata})
	}
	if hardware.IsFile(cfg.Scaling.Hardware) {
		add(Input{Key: "scaling.hardware", Path: cfg.Scaling.Hardware, Kind: File})
	}
	add(Input{Key: "run.checkpoint.resume_from", Path: cfg.Run.Checkpoint.ResumeFrom, Kind: Checkpoint})
	return list
}

// BaseOf returns the base of an adapter, or "" if name is no adapter or its base is unknown.
func BaseOf(name string) (base string) {
	if dir := adapter.Find(name); dir != "" {
		if f, err := adapter.OpenFolder(dir); err == nil {
			base, _, _ = f.LocateBase()
		}
	}
	return base
}

// localBase returns the directory of an adapter's base, relative to dir if it is below that,
// or "" if there is none.
func localBase(name, dir string) string {
	if !filepath.IsAbs(name) {
		name = filepath.Join(dir, name)
	}
	base := BaseOf(name)
	if base == "" || !hfcache.Exists(base) {
		return ""
	}
	root, _ := filepath.Abs(dir)
	base, _ = filepath.Abs(base)
	if relative, err := filepath.Rel(root, base); err == nil && filepath.IsLocal(relative) {
		return relative
	}
	return base
}

// Upload returns the paths in dir that the config's relative inputs need, for
// bundle.Options.Only. The result is never nil.
func Upload(cfg *config.Config, dir string) []string {
	names := []string{}
	for _, in := range List(cfg, dir) {
		if in.Kind != Checkpoint { // the cluster's storage has it
			names = append(names, in.Expand(dir)...)
			names = append(names, in.Companions(dir)...)
		}
	}
	return names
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
	}
	return names
}

// Companions returns the settings files in dir that are read along with a tokenizer.json.
func (in Input) Companions(dir string) []string {
	if in.Kind != Metadata || !filepath.IsLocal(in.Path) || filepath.Base(in.Path) != hfcache.TokenizerFile {
		return nil
	}
	return metadataIn(dir, filepath.ToSlash(filepath.Dir(in.Path)))
}

// Reads reports whether the input uses the file at this slash-separated path below a
// directory that it names.
func (in Input) Reads(name string) bool {
	switch {
	case strings.Contains("/"+name, "/."):
		return false
	case in.Kind == Dataset:
		return in.includes(path.Base(name))
	case in.Kind == Model:
		isWeights := name == hfcache.IndexFile || path.Dir(name) == "." && path.Ext(name) == ".safetensors"
		return isWeights || slices.Contains(metadataFiles, name) || slices.Contains(hfcache.AdapterFiles, name)
	}
	return in.Kind == Checkpoint
}

var metadataFiles = append([]string{hfcache.ConfigFile}, hfcache.Companions...)

func metadataIn(dir, modelDir string) (names []string) {
	for _, base := range metadataFiles {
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
