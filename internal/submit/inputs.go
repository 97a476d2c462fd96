package submit

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/bundle"
	"github.com/gofsdp/gofsdp/internal/hfcache"
	"github.com/gofsdp/gofsdp/internal/inputs"
	"github.com/gofsdp/gofsdp/internal/text"
	"github.com/gofsdp/gofsdp/model"
)

// checkInputs verifies that the upload has the config's relative paths, since it is the
// job's working directory. The nodes check absolute paths. dir is --working-dir, or "".
func checkInputs(cfg *config.Config, dir string, files *bundle.Bundle) (warnings []string, _ error) {
	var errs []error
	list := inputs.List(cfg, cmp.Or(dir, "."))
	for _, in := range list {
		if filepath.IsAbs(in.Path) {
			continue
		}
		excluded, err := checkInput(in, dir, files)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", in.Key, err))
		} else if len(excluded) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s: --exclude leaves out %s of %s, such as %s", in.Key, text.Count(len(excluded), "file"), in.Path, excluded[0]))
		}
	}
	if owner, _, _ := strings.Cut(cfg.Model, "/"); hfcache.IsHubName(cfg.Model) && isDir(filepath.Join(dir, owner)) && !isDir(filepath.Join(dir, cfg.Model)) {
		warnings = append(warnings, fmt.Sprintf("model: the directory %s has no %s, so the job will look for %s on the Hub", owner, path.Base(cfg.Model), cfg.Model))
	}
	return warnings, errors.Join(errs...)
}

// checkInput returns the input's files that --exclude left out, or an error if the job
// could not read the input.
func checkInput(in inputs.Input, dir string, files *bundle.Bundle) (excluded []string, _ error) {
	var roots []string
	if dir != "" {
		roots = in.Expand(dir)
	}
	uploaded, leftOut := 0, false
	for i, root := range slices.Concat(roots, in.Companions(dir)) {
		found := files.Below(root)
		for _, name := range slices.Sorted(maps.Keys(found)) {
			below, inside := strings.CutPrefix(name, root+"/")
			if inside = inside || root == "."; inside && !in.Reads(below) && !(found[name] == bundle.Excluded && excludesShards(in, dir, name)) {
				continue
			}
			switch status := found[name]; {
			case status == bundle.Included && i < len(roots):
				uploaded++
			case status == bundle.DeadLink:
				return nil, fmt.Errorf("%s is a link whose target is missing; restore the target or remove the link", name)
			case status == bundle.Special && !inside:
				return nil, fmt.Errorf("%s is not a regular file, so it cannot be uploaded; save its content to a file", name)
			case status == bundle.Excluded:
				excluded, leftOut = append(excluded, name), true
			case status == bundle.Omitted:
				leftOut = true
			}
		}
	}
	switch {
	case uploaded == 0:
		return nil, explainMissing(in, dir, len(roots) > 0, leftOut)
	case in.Kind == inputs.Model && !files.Contains(path.Join(roots[0], hfcache.ConfigFile)):
		return nil, fmt.Errorf("the upload has no %s; name a model's directory, and keep its files out of --exclude", path.Join(roots[0], hfcache.ConfigFile))
	}
	return excluded, nil
}

// excludesShards reports whether name is a directory in which a dataset would look for files.
func excludesShards(in inputs.Input, dir, name string) bool {
	return in.Kind == inputs.Dataset && !strings.HasPrefix(path.Base(name), ".") && isDir(filepath.Join(dir, name))
}

// explainMissing explains an input of which nothing is uploaded.
func explainMissing(in inputs.Input, dir string, exists, leftOut bool) error {
	_, statErr := os.Lstat(in.Path)
	switch {
	case in.Kind == inputs.Checkpoint:
		return fmt.Errorf("%s is not in the upload; for a run that was submitted to this cluster write %s, and otherwise a path on a shared volume or s3://", in.Path, path.Join(StorageRoot, filepath.ToSlash(in.Path)))
	case leftOut:
		return fmt.Errorf("%s is not in the upload; relative paths must be outside run.storage_path, data.cache_dir and --exclude", in.Path)
	case exists || dir != "" && filepath.IsLocal(in.Path) && isDir(filepath.Join(dir, in.Path)):
		return fmt.Errorf("%s has no file that this key reads; name other files or another directory", in.Path)
	case statErr == nil || len(in.Expand(".")) > 0 || !filepath.IsLocal(in.Path):
		return fmt.Errorf("%s is not in the upload; relative paths must be inside --working-dir (try --working-dir .)", in.Path)
	case in.Kind == inputs.Model && !strings.Contains(in.Path, "/"):
		_, err := model.Resolve(in.Path) // lists the built-in shapes
		return err
	}
	where, _ := filepath.Abs(dir)
	return fmt.Errorf("%s does not exist in %s; correct it, or give an absolute path for files that are already on the cluster", in.Path, where)
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}
