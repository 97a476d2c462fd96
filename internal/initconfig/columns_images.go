package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// maxImageFolders bounds the folders that are tried as the root of a dataset's images.
const maxImageFolders = 40

// findImages finds the column and the root of a dataset's images by their content.
func (cf *columnFinder) findImages(ctx context.Context, r *defaults.Reader, set *rowSet) error {
	images, supported := &set.settings.Images, imagefeed.Supports(r.Model.Source)
	if set.names.Image != "" {
		images.Column = columns.WithoutStars(set.names.Image)
	} else if cf.isFixed(set, "images.column") && images.Column == "" {
		return nil
	}
	hasImageParts := strings.Contains(set.settings.Template.Prompt, `"image":`)
	if (cf.imported != nil || hasImageParts) && images.Column == "" { // the recipe or the template says which are read
		return nil
	}
	column, cause := set.settings.FindImageColumn(ctx)
	dir := set.folder()
	if errors.Is(cause, fs.ErrNotExist) && images.Root == "" && dir != "" {
		if roots, found := imageRoots(ctx, set.settings, dir); len(roots) == 1 {
			column = found
			cause = nil
			images.Root = roots[0]
			set.imageRoot = roots[0]
		}
	} else if cause == nil && images.Root != "" && dir != "" && len(cf.options.Data) > 1 && !cf.fixed[set.key("images.root")] && column != "" {
		if roots, _ := imageRoots(ctx, set.settings, dir); len(roots) == 1 && !isSameFile(roots[0], images.Root) {
			return fmt.Errorf("the images of %s are in %s, but data.images.root has others of the same names; leave out that --set, or set %s", set.name(), roots[0], set.key("images.root"))
		}
	}
	switch {
	case column != "" && supported:
		images.Column, set.names.Image = column, cmp.Or(set.names.Image, column)
	case !supported && (set.names.Image != "" || column != "" && !set.names.ShapesText() && !set.isMapped()):
		names := cf.options.Columns
		names.Image = ""
		return fmt.Errorf("column %.40q of %s has images, but %s reads only text; name a model such as Qwen/Qwen3.5-4B, or train without them:\n  %s",
			cmp.Or(column, set.names.Image), set.name(), r.Model.Name, cf.command(names, "data.images.column=")+cf.guesser(set).previewFlags(names))
	case !supported:
		set.imageRoot = ""
	case cause != nil:
		return cf.unreadableImages(ctx, r, set, cause)
	}
	return nil
}

// unreadableImages returns an error with the command that reads the images, if it finds one. A root outside
// the data's folder is only suggested, because the user must name every folder that rows can reach.
func (cf *columnFinder) unreadableImages(ctx context.Context, r *defaults.Reader, set *rowSet, cause error) error {
	purpose, setting := "to train without them", set.key("images.column")+"="
	link, isLink := errors.AsType[*pixels.LinkError](cause)
	switch dir := set.folder(); {
	case isLink:
		purpose, setting = "to follow such links", "data.images.link_target="+linkedFolder(link)
	case !errors.Is(cause, fs.ErrNotExist) && !errors.Is(cause, pixels.ErrOutsideRoot) && set.names.Image == "":
		r.Log("warning: no image can be read, so %s is not set: %v", set.key("images.column"), cause)
		return nil
	case dir != "":
		for _, start := range []string{dir, filepath.Join(dir, ".."), filepath.Join(dir, "../.."), "."} {
			if roots, _ := imageRoots(ctx, set.settings, start); roots != nil {
				purpose, setting = "to read them from "+roots[0], set.key("images.root")+"="+roots[0]
				set.settings.Images.Root = roots[0]
				break
			}
		}
	}
	names := set.names
	settings := []string{setting}
	if prefix, root := movedImages(cmp.Or(set.settings.Images.Root, set.folder()), cause); prefix != "" && strings.HasSuffix(setting, "=") {
		purpose, setting = "to read them from "+root+" in place of "+prefix, set.key("images.root")+"="+root
		settings = []string{setting, "data.images.strip_prefix=" + prefix}
		set.settings.Images.Root = root
		set.settings.Images.StripPrefix = prefix
	} else if missing := foreignPath(cmp.Or(set.settings.Images.Root, set.folder()), cause); missing != "" {
		cause = fmt.Errorf("%w, and data.images.strip_prefix to the folder that it replaces, such as %s", cause, filepath.Dir(missing))
	}
	if link := linkToImages(set.folder(), cause); link != "" && strings.HasSuffix(setting, "=") {
		return fmt.Errorf("no image can be read: %w\nanother folder has a file of that name; if those are the images:\n  %s && %s", cause, link, cf.command(names)+cf.guesser(set).previewFlags(names))
	} else if strings.HasSuffix(setting, "=") && names.Image != "" {
		return fmt.Errorf("--image-column: %w", cause)
	} else if column, _ := set.settings.FindImageColumn(ctx); column != "" && !names.ShapesText() && set.lacksLayout(ctx) {
		names = cf.guesser(set).guess(columns.Names{Image: column}).Names
		purpose = fmt.Sprintf("%s has the columns\n%s\ncheck this guess, and run it %s", set.name(), set.table, purpose)
	}
	if strings.HasSuffix(setting, "=") {
		settings = append(settings, "data.allow="+data.AllowUnusedData)
	}
	return fmt.Errorf("no image can be read: %w\n%s:\n  %s", cause, purpose, cf.command(names, settings...)+cf.guesser(set).previewFlags(names))
}

// foreignPath returns the path of a missing image if it is outside dir, as one from another machine is.
func foreignPath(dir string, cause error) string {
	missing, _ := errors.AsType[pixels.MissingError](cause)
	absolute, err := filepath.Abs(dir)
	if dir == "" || err != nil {
		return ""
	}
	path, isInside := strings.CutPrefix(string(missing), absolute+"/")
	if hasDrive := strings.Index(path, ":/") == 1; isInside && !hasDrive { // C:/data is a relative path here
		return ""
	}
	return path
}

// movedImages looks for the longest end of a foreignPath in dir and its subfolders. It returns the rest of
// that path and the folder that replaces it, or "".
func movedImages(dir string, cause error) (prefix, root string) {
	missing := foreignPath(dir, cause)
	roots := []string{dir}
	entries, _ := os.ReadDir(dir) // the search is optional
	for _, e := range entries {
		if e.IsDir() && len(roots) < maxImageFolders {
			roots = append(roots, filepath.Join(dir, e.Name()))
		}
	}
	for i, c := range missing {
		for _, root := range roots {
			if c == '/' && hfcache.Exists(filepath.Join(root, missing[i:])) {
				return missing[:max(i, 1)], root
			}
		}
	}
	return "", ""
}

// linkToImages returns a command that creates the missing folder of an image as a link to dir, or to the
// folder in dir that has a file of that name. It returns "" if there is none.
func linkToImages(dir string, cause error) string {
	missing, _ := errors.AsType[pixels.MissingError](cause)
	folder, name := filepath.Dir(string(missing)), filepath.Base(string(missing))
	if hfcache.Exists(folder) || !isSameFile(filepath.Dir(folder), dir) {
		return ""
	}
	targets := []string{"."}
	entries, _ := os.ReadDir(dir) // the search is optional
	for _, e := range entries {
		targets = append(targets, "./"+e.Name())
	}
	for _, target := range targets {
		if hfcache.Exists(filepath.Join(dir, target, name)) {
			return text.ShellJoin("ln", "-s", target, folder)
		}
	}
	return ""
}

// linkedFolder returns the target of the linked folder on the way to an image, or else the folder of its target.
func linkedFolder(link *pixels.LinkError) string {
	for dir := filepath.Dir(link.Link); len(dir) > len(link.Root); dir = filepath.Dir(dir) {
		if _, err := os.Readlink(dir); err == nil {
			target, _ := filepath.EvalSymlinks(dir) // the image was reached through it
			return target
		}
	}
	return filepath.Dir(link.Target)
}

// imageRoots returns the nearest of dir and the folders up to two levels below it at which the paths of s start,
// and their column. It follows no links.
func imageRoots(ctx context.Context, s data.Settings, dir string) (roots []string, column string) {
	return mediaRoots(ctx, s, dir, data.Settings.FindImageColumn)
}

// mediaRoots is imageRoots for the files whose column find returns.
func mediaRoots(
	ctx context.Context, s data.Settings, dir string, find func(data.Settings, context.Context) (string, error),
) (roots []string, column string) {
	for level, depth := []string{dir}, 2; depth >= 0 && roots == nil; depth-- {
		var next []string
		for _, s.Images.Root = range level[:min(len(level), maxImageFolders)] {
			if found, cause := find(s, ctx); cause == nil {
				roots, column = append(roots, s.Images.Root), found
			}
			entries, _ := os.ReadDir(s.Images.Root) // the search is optional
			for _, e := range entries {
				if e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
					next = append(next, filepath.Join(s.Images.Root, e.Name()))
				}
			}
		}
		level = next
	}
	// Folders such as train and test may have files of the same names.
	isOwn := func(root string) bool {
		return len(s.Path) == 1 && strings.TrimSuffix(filepath.Base(s.Path[0]), filepath.Ext(s.Path[0])) == filepath.Base(root)
	}
	isTraining := func(root string) bool {
		use, ok := dataset.UseOfWords(filepath.Base(root))
		return ok && use == dataset.Training
	}
	if i := slices.IndexFunc(roots, isOwn); i >= 0 {
		return roots[i : i+1], column
	} else if i := slices.IndexFunc(roots, isTraining); i > 0 {
		roots[0], roots[i] = roots[i], roots[0]
	}
	return roots, column
}

func isSameFile(a, b string) bool {
	first, firstErr := os.Stat(a)
	second, err := os.Stat(b)
	return firstErr == nil && err == nil && os.SameFile(first, second)
}
