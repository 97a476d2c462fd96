package inputs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
)

// SmallUpload is the size below which inputs always fit in Ray's package, beside the binary.
const SmallUpload = 16 << 20

// Upload selects the files in dir that a job with this config reads, less the user's exclusions. The upload,
// its size and the pods' disks all follow from this selection. It reads all rows, to find their images.
func Upload(cfg *config.Config, dir string, exclude []string) bundle.Options {
	return selectUpload(cfg, dir, exclude, func(Input) bool { return false }) // the cluster's storage has the checkpoint
}

// Select restricts o to the files of Upload, and any checkpoint to resume that is no result of a local run.
func Select(cfg *config.Config, o bundle.Options) bundle.Options {
	if o.WorkingDir == "" {
		return o
	}
	selected := selectUpload(cfg, o.WorkingDir, o.Exclude, func(checkpoint Input) bool {
		return !Input{Path: cfg.Run.StoragePath}.contains(path.Clean(filepath.ToSlash(checkpoint.Path)))
	})
	o.Only, o.Matched, o.Needs = selected.Only, selected.Matched, selected.Needs
	o.Omit = slices.Concat(o.Omit, selected.Omit)
	return o
}

func selectUpload(cfg *config.Config, dir string, exclude []string, takes func(checkpoint Input) bool) bundle.Options {
	list := slices.DeleteFunc(List(cfg, dir), func(in Input) bool { // local rows tell which images are needed
		return in.Kind == Checkpoint && !takes(in) || in.Kind == ImageRoot && !HasRemoteRows(cfg)
	})
	o := selectFiles(list, dir)
	images := slices.DeleteFunc(Images(cfg, dir), func(name string) bool {
		return !filepath.IsLocal(name) || bundle.IsHidden(name) && !namesHiddenPart(cfg, name, o.Only)
	})
	if len(images) > 0 { // Images does not read all splits of a directory, so any image in it may be needed
		needs := o.Needs
		o.Needs = func(name string) bool {
			inDataset := slices.ContainsFunc(list, func(in Input) bool { return in.Kind == Dataset && in.contains(name) })
			return needs(name) || inDataset && data.IsMediaFile(filepath.Join(dir, name))
		}
	}
	for _, name := range images {
		if !strings.HasPrefix(path.Base(name), ".") {
			o.Matched[name] = path.Dir(name)
		}
	}
	o.Only = append(o.Only, slices.Concat(RunFiles(cfg, dir), images)...)
	o.Exclude = exclude
	o.Omit = outputs(cfg)
	return o
}

// namesHiddenPart reports whether the image root or one of the inputs includes the last hidden element of an image's
// path. Rows may come from anyone, so they cannot choose a hidden file.
func namesHiddenPart(cfg *config.Config, image string, inputs []string) bool {
	for !strings.HasPrefix(path.Base(image), ".") {
		image = path.Dir(image)
	}
	includes := func(name string) bool { return strings.HasPrefix(name+"/", image+"/") }
	return includes(path.Clean(filepath.ToSlash(cfg.Data.Images.Root))) || slices.ContainsFunc(inputs, includes)
}

// Packaged selects the files in dir that a job reads from a package of the whole directory.
func Packaged(cfg *config.Config, dir string) bundle.Options { return selectFiles(List(cfg, dir), dir) }

// outputs returns the directories that local runs of the config write to, for bundle.Options.Omit.
func outputs(cfg *config.Config) (dirs []string) {
	for _, dir := range []string{cfg.Run.StoragePath, cfg.Data.CacheDir} {
		// Local runs may have started here or in the working directory.
		if abs, err := filepath.Abs(dir); dir != "" && err == nil {
			dirs = append(dirs, dir, abs)
		}
	}
	return dirs
}

func selectFiles(list []Input, dir string) bundle.Options {
	o := bundle.Options{WorkingDir: dir, Only: []string{}, Matched: map[string]string{}}
	var selectors []func(string) bool
	for _, in := range list {
		names := in.Expand(dir)
		if in.Kind == Dataset && !exists(dir, in.Path) { // a pattern
			base, _ := doublestar.SplitPattern(path.Clean(filepath.ToSlash(in.Path)))
			for _, name := range names {
				if !bundle.IsHidden(strings.TrimPrefix(name, base+"/")) { // else the pattern spells out the dot
					o.Matched[name] = base
				}
			}
		}
		o.Only = append(o.Only, slices.Concat(names, in.Companions(dir))...)
		selectors = append(selectors, in.selector(dir))
	}
	o.Needs = func(name string) bool {
		return slices.ContainsFunc(selectors, func(reads func(string) bool) bool { return reads(name) })
	}
	return o
}

// selector returns a function that reports whether the input reads a file, by its slash-separated name in dir.
func (in Input) selector(dir string) func(name string) bool {
	roots := map[string]bool{}
	for _, root := range slices.Concat(in.Expand(dir), in.Companions(dir)) {
		roots[root] = true
	}
	return func(name string) bool {
		for root := name; root != "."; {
			root = path.Dir(root)
			if roots[root] && in.Reads(strings.TrimPrefix(name, root+"/")) {
				return true
			}
		}
		return roots[name]
	}
}

// contains reports whether a file is below a directory that the input names or matches.
func (in Input) contains(name string) bool {
	root := path.Clean(filepath.ToSlash(in.Path))
	return root == "." || strings.HasPrefix(name, root+"/") || doublestar.MatchUnvalidated(root+"/**", name)
}

// Files holds the sizes of files in bytes, by their slash-separated names in a working directory.
type Files map[string]int64

// Measure returns the files that o selects. It returns none after an error, which packaging reports.
func Measure(o bundle.Options) Files {
	b, err := bundle.NewWithoutBinary(o)
	if err != nil {
		return nil
	}
	return b.Sizes()
}

// Bytes returns the total size.
func (files Files) Bytes() (total int64) {
	for _, size := range files {
		total += size
	}
	return total
}

// LargeBytes returns the total size, or 0 if it is below SmallUpload.
func (files Files) LargeBytes() int64 {
	if total := files.Bytes(); total >= SmallUpload {
		return total
	}
	return 0
}

// ReadBy returns those of the files, which are in dir, that the input reads.
func (files Files) ReadBy(in Input, dir string) Files {
	reads := in.selector(dir)
	selected := Files{}
	for name, size := range files {
		if reads(name) {
			selected[name] = size
		}
	}
	return selected
}

// Largest names up to n of the largest files, with their sizes.
func (files Files) Largest(n int) string {
	names := slices.SortedFunc(maps.Keys(files), func(a, b string) int {
		return cmp.Or(cmp.Compare(files[b], files[a]), cmp.Compare(a, b))
	})
	var largest []string
	for _, name := range names[:min(n, len(names))] {
		largest = append(largest, fmt.Sprintf("%s (%s)", name, text.Bytes(files[name])))
	}
	return strings.Join(largest, ", ")
}

// CheckTables rejects the uploaded files of a Delta, Iceberg or Hudi table, whose log may stay behind. names are relative to dir.
func (in Input) CheckTables(dir string, names []string) error {
	var paths []string
	for _, name := range names {
		paths = append(paths, filepath.Join(dir, name))
	}
	return in.rows.CheckLocalTables(context.Background(), paths, nil)
}
