package data

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

const (
	contentCorrection    = "the files of a folder per class count as images by their content"
	classSplitCorrection = "a folder per class is read without its test images"
)

// formerExtensions are those by which stored runs have selected the files of a folder per class.
var formerExtensions = strings.Fields(".png .jpg .jpeg .webp .gif .bmp .tif .tiff")

// listClassFolder reads a directory that has images or videos and no data files as a folder per class. It writes rows
// with the columns "image" or "video", and "label", to the cache, and returns that file, or nil for any other directory.
// Outside training, a directory without folders gives rows without labels.
func (s Settings) listClassFolder(dir string, w *walker, use dataset.Use, log func(string, ...any)) ([]file, error) {
	if len(s.Include) > 0 {
		return nil, nil
	}
	texts := slices.DeleteFunc(slices.Clone(w.files), func(f file) bool { return isBookkeeping(f.path) })
	keepsText := s.choseText() || s.MinKept == 0 // a stored run may have trained on notes
	unnamed, others := sortOtherFiles(dir, w.others)
	media, otherMedia, noun := slices.Concat(w.images, unnamed), w.videos(), "image"
	if len(otherMedia) > len(media) {
		others = append(slices.DeleteFunc(others, videofile.HasExtension), media...)
		media, otherMedia, noun = otherMedia, media, "video"
	}
	if len(texts) > 0 && (keepsText || !areNotesBeside(texts, media)) {
		return nil, cmp.Or(s.checkTextsWithoutMedia(dir, texts, w, log), s.checkOnlyNotes(dir, w))
	}
	chosen := imagesOfSplit(dir, media, use)
	isNested := func(p string) bool { return filepath.Dir(p) != filepath.Clean(dir) }
	if use != dataset.Training && len(texts) == 0 && len(media) > 0 && !slices.ContainsFunc(media, isNested) {
		return s.listUnlabelled(dir, noun, media, log)
	}
	var content []byte
	classes := map[string]bool{}
	for _, name := range chosen.names {
		class := path.Base(path.Dir(name))
		classes[class] = true
		content = fmt.Appendf(content, `{%q:%s,"label":%s}`+"\n", noun, rows.AppendString(nil, name), rows.AppendString(nil, class))
	}
	if len(classes) == 0 || len(classes) < 2 && (use == dataset.Training || len(texts) > 0) {
		return nil, cmp.Or(s.checkTextsWithoutMedia(dir, texts, w, log), s.checkOnlyNotes(dir, w))
	}
	if n := len(media) - len(chosen.names); n > 0 {
		log("data: leaving out %s of %s, in other splits or in no class folder", text.Count(n, noun), dir)
	}
	log("data: reading %s of %s, with the names of %s as the column \"label\"", text.Count(len(chosen.names), noun), dir, text.Count(len(classes), "folder"))
	for _, f := range texts {
		others = append(others, f.path)
	}
	if len(others) > 0 {
		log("data: leaving out %s of %s other than its %ss, such as %s", text.Count(len(others), "file"), dir, noun, others[0])
	}
	list, err := s.writeListing(dir, content)
	list.correction = chosen.correction
	wasLeftOut := func(name string) bool { return !slices.Contains(formerExtensions, strings.ToLower(path.Ext(name))) }
	if slices.ContainsFunc(chosen.names, wasLeftOut) {
		list.correction = contentCorrection
	}
	return []file{list}, cmp.Or(err, s.checkKeptImages(dir, chosen), s.checkClassNames(dir, chosen.names),
		s.checkOtherMedium(noun, media, otherMedia), s.checkCompanions(dir, chosen.names))
}

// checkOtherMedium stops if too many files are left out because the folder has both images and videos. Thumbnails do not count.
func (s Settings) checkOtherMedium(noun string, read, others []string) error {
	stems := stemsOf(read)
	others = slices.DeleteFunc(slices.Clone(others), func(p string) bool { return noun == "video" && stems[stemOf(p)] })
	kept := float64(len(read)) / float64(len(read)+len(others))
	if len(others) <= toleratedRows || !s.checksFiles() || s.keepsEnough(kept) {
		return nil
	}
	problem := fmt.Sprintf("%d of %s would be left out, such as %s, because only the %ss are read",
		len(others), text.Count(len(read)+len(others), "file"), others[0], noun)
	return s.lossError(problem, "list all in a metadata.jsonl with the columns file_name and label", kept)
}

// checkCompanions stops if many files are named after another, as 7_mask.png is. They are masks or copies, and no examples.
func (s Settings) checkCompanions(dir string, names []string) error {
	stems := stemsOf(names)
	companions := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		stem := stemOf(name)
		at := strings.LastIndexAny(stem, "_-")
		return at < 0 || strings.ContainsAny(stem[at:], digits+"/") || !stems[stem[:at]]
	})
	if len(companions) <= toleratedRows || 5*len(companions) < len(names) || !s.checksFiles() {
		return nil
	}
	problem := fmt.Sprintf("%d of %s seem to be masks or copies of others, such as %s",
		len(companions), text.Count(len(names), "file"), filepath.Join(dir, companions[0]))
	return Refusal(AllowUnusedData, problem+text.Remedies("move them out of the folder",
		"list the examples in a metadata.jsonl with the columns file_name and label"))
}

func stemOf(name string) string { return strings.TrimSuffix(name, path.Ext(name)) }

func stemsOf(names []string) map[string]bool {
	stems := make(map[string]bool, len(names))
	for _, name := range names {
		stems[stemOf(name)] = true
	}
	return stems
}

// listUnlabelled returns rows that have only the paths of media, in the column noun.
func (s Settings) listUnlabelled(dir, noun string, media []string, log func(string, ...any)) ([]file, error) {
	var content []byte
	for _, p := range media {
		content = fmt.Appendf(content, "{%q:%s}\n", noun, rows.AppendString(nil, relative(dir, p)))
	}
	log("data: reading %s of %s as the column %q", text.Count(len(media), noun), dir, noun)
	list, err := s.writeListing(dir, content)
	return []file{list}, err
}

// writeListing stores the rows that list the media of dir in the cache.
func (s Settings) writeListing(dir string, content []byte) (file, error) {
	list := file{name: dir, size: int64(len(content)), imageDir: dir}
	c, err := newCache(s.CacheDir, nil)
	if err != nil {
		return list, err
	}
	list.path = filepath.Join(c.dir, fmt.Sprintf("classes-%.8x.jsonl", sha256.Sum256(append([]byte(realPath(dir)), content...))))
	return list, atomicfile.EnsureContent(list.path, content, 0o644)
}

// videos returns the files that w has found with the extension of a video.
func (w *walker) videos() []string {
	return slices.DeleteFunc(slices.Clone(w.others), func(p string) bool { return !videofile.HasExtension(p) })
}

// areNotesBeside reports whether texts are a few notes and scripts beside many images, and no document that those illustrate.
func areNotesBeside(texts []file, images []string) bool {
	if len(texts) > maxNotes || totalSize(texts) > maxNoteBytes || len(images) < 2*minRowsPerClass*len(texts) {
		return false
	}
	return !slices.ContainsFunc(texts, func(f file) bool {
		content, err := os.ReadFile(f.path)
		isShown := func(image string) bool { return bytes.Contains(content, []byte(filepath.Base(image))) }
		return err != nil || !matchesAny(textPatterns, filepath.Base(f.path)) ||
			slices.ContainsFunc(images[:min(len(images), maxOpened)], isShown)
	})
}

// imageFolders name a dataset's pictures as such, as beside their masks, and so no class.
var imageFolders = strings.Fields("images imgs img jpegimages videos clips")

// checkClassNames stops if the folders that give the labels seem to be no classes: imageFolders, or clips or sessions below the classes.
func (s Settings) checkClassNames(dir string, names []string) error {
	hasNoClass := func(name string) bool {
		return slices.Contains(imageFolders, strings.ToLower(path.Base(path.Dir(name))))
	}
	if i := slices.IndexFunc(names, hasNoClass); i >= 0 && s.checksFiles() {
		problem := fmt.Sprintf("the label of %s would be %q, which is no class", filepath.Join(dir, names[i]), path.Base(path.Dir(names[i])))
		return Refusal(AllowUnusedData, problem+text.Remedies("put the images directly in the folders of their classes, without their masks",
			"list the images in a metadata.jsonl with the columns file_name and label"))
	}
	parents := map[string]bool{}
	for _, name := range names {
		folder := path.Dir(name)
		if !strings.ContainsAny(path.Base(folder), digits) {
			return nil
		}
		parents[path.Dir(folder)] = true
	}
	if len(parents) < 2 || !s.checksFiles() {
		return nil
	}
	folder := path.Dir(names[0])
	problem := fmt.Sprintf("the label of %s would be %q, but its class may be %q", filepath.Join(dir, names[0]), path.Base(folder), path.Dir(folder))
	return Refusal(AllowUnusedData, problem+text.Remedies("put the images directly in the folders of their classes",
		"list the images, or the folders of a video's frames, in a metadata.jsonl with the columns file_name and label"))
}

// checkKeptImages stops if too many images belong to no class and no split.
func (s Settings) checkKeptImages(dir string, images classImages) error {
	n := len(images.unassigned)
	kept := float64(len(images.names)) / float64(len(images.names)+n)
	if n <= toleratedRows || !s.checksFiles() || s.keepsEnough(kept) {
		return nil
	}
	problem := fmt.Sprintf("%d of %s would be left out, such as %s", n, text.Count(len(images.names)+n, "image"), filepath.Join(dir, images.unassigned[0]))
	return s.lossError(problem, "move each into the folder of its class, and rename a class that is named like a split", kept)
}

// sortOtherFiles divides those of paths that are in folders below dir by their content.
func sortOtherFiles(dir string, paths []string) (images, others []string) {
	for _, p := range paths {
		switch {
		case filepath.Dir(p) == filepath.Clean(dir), !isRegularFile(p):
		case pixels.IsImageFile(p):
			images = append(images, p)
		default:
			others = append(others, p)
		}
	}
	return images, others
}

// classImages are the images of a folder per class, by their relative paths.
type classImages struct {
	names      []string // that are read
	unassigned []string // that are not read, and in no other split
	correction string
}

// imagesOfSplit selects the images in folders below dir. If folders such as train and test hold the classes, it selects one of them.
func imagesOfSplit(dir string, images []string, use dataset.Use) classImages {
	splits, unsplit := groupBySplit(dir, images, dataset.UseOfSplit)
	var chosen classImages
	if len(splits) == 0 { // a name such as test_set marks a split only beside one such as training_set
		if byWords, rest := groupBySplit(dir, images, dataset.UseOfWords); len(byWords) > 1 && byWords[dataset.Training] != nil {
			splits, unsplit, chosen.correction = byWords, rest, classSplitCorrection
		}
	}
	for _, split := range []dataset.Use{use, dataset.Validation, dataset.Testing, dataset.Training} {
		if chosen.names == nil {
			chosen.names = splits[split]
		}
	}
	for _, name := range unsplit {
		folder := path.Base(path.Dir(name))
		_, isSplit := dataset.UseOfSplit(folder)
		switch {
		case len(splits) > 0 && isSplit: // its images have no labels
		case len(splits) > 0 || folder == ".":
			chosen.unassigned = append(chosen.unassigned, name)
		case slices.Contains([]string{"test", "val", "validation"}, strings.ToLower(folder)): // "train" and "valid" may be classes
			chosen.unassigned, chosen.correction = append(chosen.unassigned, name), classSplitCorrection
		default:
			chosen.names = append(chosen.names, name)
		}
	}
	isClass := func(name string) bool { _, isSplit := dataset.UseOfSplit(path.Base(path.Dir(name))); return !isSplit }
	if !slices.ContainsFunc(chosen.names, isClass) {
		return classImages{}
	}
	return chosen
}

// groupBySplit returns the relative paths of images by the split that a folder above their own names, and those without one.
func groupBySplit(dir string, images []string, useOf func(string) (dataset.Use, bool)) (splits map[dataset.Use][]string, unsplit []string) {
	splits = map[dataset.Use][]string{}
	for _, image := range images {
		name := relative(dir, image)
		folders := strings.Split(path.Dir(name), "/")
		if i := slices.IndexFunc(folders[:len(folders)-1], func(folder string) bool { _, ok := useOf(folder); return ok }); i >= 0 {
			split, _ := useOf(folders[i])
			splits[split] = append(splits[split], name)
		} else {
			unsplit = append(unsplit, name)
		}
	}
	return splits, unsplit
}
