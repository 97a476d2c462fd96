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
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// CheckInputs verifies that the upload has the config's relative paths, since it is the
// job's working directory. The nodes check absolute paths. dir is --working-dir, or "".
func CheckInputs(cfg *config.Config, dir string, files *bundle.Bundle) (warnings []string, _ error) {
	var errs []error
	list := inputs.List(cfg, cmp.Or(dir, "."))
	var images []string
	if dir != "" {
		images = inputs.Images(cfg, dir)
	}
	for _, in := range list {
		if filepath.IsAbs(in.Path) {
			switch {
			case in.Kind != inputs.Base:
			case isDir(in.Path):
				errs = append(errs, fmt.Errorf("%s: %s is not uploaded with the adapter; set the field to a Hub name, an s3:// URI or a path relative to --working-dir, or if all nodes have that directory, put the adapter there too and give its absolute path", in.Key, in.Path))
			default:
				warnings = append(warnings, fmt.Sprintf("%s: %s is not on this machine; the job fails unless every node has it", in.Key, in.Path))
			}
			continue
		}
		uploaded, excluded, err := checkInput(in, dir, files, images)
		if first, second := findAlias(dir, uploaded); in.Kind == inputs.Dataset && first != "" && !strings.ContainsAny(in.Path, "*?[") {
			err = fmt.Errorf("%s and %s are the same directory, which the upload would hold twice; remove the link, or name only one of them", first, second)
		}
		if (in.Kind == inputs.Model || in.Kind == inputs.Base) && err == nil {
			err = checkModel(cfg, in, dir, files)
		}
		if in.Kind == inputs.Dataset && err == nil {
			err = in.CheckTables(dir, uploaded)
		}
		if in.Kind == inputs.Dataset && err == nil && cfg.Run.Checkpoint.ResumeFrom == "" && !cfg.Train.Infers() {
			err = in.CheckUpload(dir, files)
		}
		if in.Kind == inputs.Reward && err == nil {
			warnings, err = append(warnings, in.SyntaxWarnings(dir)...), cmp.Or(in.CheckContent(dir), in.CheckDataFiles(dir, files))
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", in.Key, err))
		} else if len(excluded) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s: --exclude leaves out %s of %s, such as %s",
				in.Key, text.Count(len(excluded), "file"), in.Path, excluded[0]))
		}
	}
	if errs == nil {
		errs = append(errs, checkImages(images, files))
	}
	if errors.Join(errs...) == nil {
		errs = append(errs, inputs.CheckVision(cfg, cmp.Or(dir, ".")))
	}
	owner, _, _ := strings.Cut(cfg.Model, "/")
	if hfcache.IsHubName(cfg.Model) && isDir(filepath.Join(dir, owner)) && !isDir(filepath.Join(dir, cfg.Model)) {
		warnings = append(warnings, fmt.Sprintf("model: the directory %s has no %s, so the job will look for %s on the Hub", owner, path.Base(cfg.Model), cfg.Model))
	}
	return append(warnings, inputs.PackageWarnings(cfg, cmp.Or(dir, "."))...), errors.Join(errs...)
}

// checkModel verifies that the job can load a model directory that is in the upload.
func checkModel(cfg *config.Config, in inputs.Input, dir string, files *bundle.Bundle) error {
	name := in.Path // as written, since ./tiny is not the built-in shape
	if filepath.Clean(dir) != "." {
		name = filepath.Join(dir, name)
	}
	if peft.Find(name) != "" {
		return checkAdapter(cfg, name, dir, files)
	}
	source, err := model.Resolve(name)
	switch length, limit := cfg.Data.SequenceLength, source.Config.MaxPositions; {
	case err != nil:
		return err
	case length > cfg.Train.MaxSequenceLength(source.Config) && !cfg.Train.Infers():
		return fmt.Errorf("%s has %d positions (max_position_embeddings), but data.sequence_length is %d; lower it", in.Path, limit, length)
	case in.Kind == inputs.Model && (cfg.Train.Weights == "fresh" || cfg.Run.Checkpoint.ResumeFrom != ""):
		return nil
	}
	uploaded := func(file string) bool { return files.Contains(path.Join(filepath.ToSlash(in.Path), file)) }
	shards, _ := hfcache.Shards(source.Dir) // WeightsErr has any error
	missing := slices.DeleteFunc(shards, uploaded)
	switch {
	case source.WeightsErr != nil:
		return source.WeightsErr
	case uploaded(hfcache.WeightsFile) || uploaded(hfcache.IndexFile) && len(missing) == 0:
		return nil
	case in.Kind == inputs.Base || cfg.Train.Infers(): // train.weights is not the user's choice
		return fmt.Errorf("the upload lacks weights of %s; restore them, and keep them out of --exclude", in.Path)
	case uploaded(hfcache.IndexFile):
		return fmt.Errorf("the upload has no %s, which %s lists; keep the weights out of --exclude, or set train.weights to fresh", missing[0], hfcache.IndexFile)
	case cfg.Train.Weights == "load":
		return fmt.Errorf("the upload has no weights in %s, but train.weights is load; upload them, or set it to fresh", cfg.Model)
	case source.HasWeights:
		return fmt.Errorf("--exclude leaves out the weights of %s; keep them, or set train.weights to fresh to train from random values", in.Path)
	}
	return nil
}

// checkAdapter verifies an adapter in the upload, as far as its base is on this machine.
func checkAdapter(cfg *config.Config, name, dir string, files *bundle.Bundle) error {
	if !files.Contains(path.Join(filepath.ToSlash(cfg.Model), hfcache.AdapterWeightsFile)) {
		return fmt.Errorf("the upload has no %s in %s; keep the adapter's files out of --exclude", hfcache.AdapterWeightsFile, cfg.Model)
	}
	f, err := peft.OpenFolder(name)
	if err != nil {
		return err
	}
	f.SetBase(cfg.Train.LoRA.BaseModel)
	if _, _, err := f.LocateBase(); err != nil && f.BaseInCopy(dir) == "" {
		return err // it names no base
	}
	if _, err := f.ResolveBase(); err != nil {
		return nil // the nodes download it, or it is checked as an input of its own
	}
	if cfg.Train.Infers() {
		_, _, err = peft.Resolve(name, cfg.Train.LoRA.BaseModel)
	} else {
		_, err = new(cfg.Train).ResolveModel(name)
	}
	return err
}

// findAlias returns two directories of the named files that are one through a link. A local
// run reads such a directory once, but the upload has no links.
func findAlias(dir string, names []string) (first, second string) {
	seen := map[string]string{} // by real path
	for _, name := range names {
		parent := path.Dir(name)
		real, err := filepath.Abs(filepath.Join(dir, parent)) // first, since the working directory may have links too
		if err == nil {
			real, err = filepath.EvalSymlinks(real)
		}
		if other, ok := seen[real]; ok && err == nil && other != parent {
			return other, parent
		}
		seen[real] = parent
	}
	return "", ""
}

// checkInput returns the input's files that are uploaded and those that --exclude left out,
// or an error if the job could not read the input.
func checkInput(in inputs.Input, dir string, files *bundle.Bundle, images []string) (uploaded, excluded []string, _ error) {
	var roots []string
	if dir != "" {
		roots = in.Expand(dir)
	}
	leftOut := false
	for i, root := range slices.Concat(roots, in.Companions(dir)) {
		found := files.Below(root)
		for _, name := range slices.Sorted(maps.Keys(found)) {
			below, inside := strings.CutPrefix(name, root+"/")
			inside = inside || root == "."
			mayHoldShards := found[name] == bundle.Excluded || found[name] == bundle.Hidden
			if inside && !in.Reads(below) && !(mayHoldShards && excludesShards(in, dir, name)) {
				continue
			}
			switch status := found[name]; {
			case status == bundle.Included && i < len(roots):
				uploaded = append(uploaded, name)
			case status == bundle.DeadLink:
				return nil, nil, fmt.Errorf("%s is a link whose target is missing; restore the target or remove the link", name)
			case status == bundle.Special && !inside:
				return nil, nil, fmt.Errorf("%s is not a regular file, so it cannot be uploaded; save its content to a file", name)
			case status == bundle.Hidden && !bundle.IsHidden(below):
				return nil, nil, fmt.Errorf("%s is a link to a hidden path, so the job would lack it%s", name,
					text.Remedies("upload it with --include "+text.ShellJoin(name), "leave it out with --exclude "+text.ShellJoin("./"+name)))
			case status == bundle.Excluded:
				excluded, leftOut = append(excluded, name), true
			case status == bundle.Omitted:
				leftOut = true
			}
		}
	}
	isInside := func(image string) bool { return strings.HasPrefix(image, roots[0]+"/") || roots[0] == "." }
	switch {
	case len(uploaded) == 0 && in.Kind == inputs.Dataset && len(roots) == 1 && slices.ContainsFunc(images, isInside): // a folder for each class
	case len(uploaded) == 0:
		return nil, nil, explainMissing(in, dir, len(roots) > 0, leftOut)
	case (in.Kind == inputs.Model || in.Kind == inputs.Base) && !files.Contains(path.Join(roots[0], hfcache.ConfigFile)) &&
		!files.Contains(path.Join(roots[0], hfcache.AdapterConfigFile)):
		return nil, nil, fmt.Errorf("the upload has no %s; name a model's directory, and keep its files out of --exclude", path.Join(roots[0], hfcache.ConfigFile))
	}
	return uploaded, excluded, nil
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
	case !filepath.IsLocal(in.Path):
		return fmt.Errorf("%s is not in the upload; relative paths must be inside --working-dir, so name a link to it there", in.Path)
	case statErr == nil || len(in.Expand(".")) > 0:
		return fmt.Errorf("%s is not in the upload; relative paths must be inside --working-dir (try --working-dir .)", in.Path)
	case in.Kind == inputs.Model && !strings.Contains(in.Path, "/"):
		_, err := model.Resolve(in.Path) // lists the built-in shapes
		return err
	}
	where, _ := filepath.Abs(dir)
	var hint string
	if in.Kind == inputs.Dataset {
		hint = dataset.Hint(in.Path)
	}
	return fmt.Errorf("%s does not exist in %s; correct it, or give an absolute path for files that are already on the cluster%s", in.Path, where, hint)
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}
