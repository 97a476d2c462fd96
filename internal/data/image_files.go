package data

import (
	"context"
	"maps"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// listImageRows returns a corpus of all files of s.Path, in any split, that opens no image. It ignores
// errors, which opening the data reports.
func (s Settings) listImageRows(ctx context.Context) *corpus {
	maxBytes := s.MaxBytes
	s = s.forEvaluation()
	s.BadRows = skipBadRows
	s.ChatTemplate = ""
	x, err := newDecoder(s, nil)
	if err != nil {
		return &corpus{}
	}
	c := emptyCorpus(x, nil)
	c.files, _ = listFiles(ctx, s, "", s.Path, dataset.Training, c.log)
	if slices.ContainsFunc(c.files, func(f file) bool { return f.imageDir != "" }) { // each split has its own list
		for _, use := range []dataset.Use{dataset.Validation, dataset.Testing} {
			others, _ := listFiles(ctx, s, "", s.Path, use, c.log)
			c.files = append(c.files, others...)
		}
	}
	if c.needsSample(ctx) {
		c.files = c.selectSplits(c.files, dataset.Training) // whose sample the client reads anyway
		c.settings.MaxBytes = maxBytes
		if c.takeSample(ctx) != nil {
			c.files = nil
		}
	}
	c.ExpectQuestions(true) // which accepts the most layouts
	return c
}

// ImagePaths returns the sorted paths of the image and video files that the local rows of s.Path name, for copying
// them along. A path is absolute only if it or its root is written so. Those that a run would refuse as
// missing or outside the root are left out.
func (s Settings) ImagePaths(ctx context.Context) []string {
	found := map[string]bool{}
	s.eachImage(ctx, func(root imageref.Root, source imageref.Source) {
		if !source.IsPath() {
			return
		}
		if _, err := root.Resolve(source.Name); err == nil {
			found[pixels.Join(root.Dir, source.Name)] = true
		}
	})
	return slices.Sorted(maps.Keys(found))
}

// VisitFileNames calls visit with every text in the local rows of s.Path that could be the path of an image,
// under these or other settings. It reports whether s.Path has any file.
func (s Settings) VisitFileNames(ctx context.Context, visit func(string)) bool {
	s.eachImage(ctx, func(_ imageref.Root, source imageref.Source) { visit(source.Name) }) // a template may build the path
	files := s.listImageRows(ctx).files
	for _, f := range files {
		for row := range f.contents().Read(rows.Options{Select: peekAll, Sheet: s.Sheet, SheetOptional: true}) {
			if ctx.Err() != nil {
				break
			}
			value := gjson.Parse(row.JSON())
			for _, name := range append(columns.Texts(value), imageref.InText(value)...) {
				visit(name)
				if prefix := s.Images.StripPrefix; prefix != "" {
					visit(imageref.Root{StripPrefix: prefix}.Strip(imageref.Source{Name: name}).Name)
				}
			}
		}
	}
	return len(files) > 0
}

func peekAll(names []string) (use, peek []string) { return nil, names }

// HasImages reports whether a local row of s.Path has an image or a video that a run would read.
func (s Settings) HasImages(ctx context.Context) bool { return s.hasMedia(ctx, false) }

// HasVideoFiles reports whether a local row names a video file, which need not be on this machine.
func (s Settings) HasVideoFiles(ctx context.Context) bool { return s.hasMedia(ctx, true) }

func (s Settings) hasMedia(ctx context.Context, onlyVideoFiles bool) (found bool) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	s.eachImage(ctx, func(_ imageref.Root, source imageref.Source) {
		if source.IsVideoFile || !onlyVideoFiles {
			found = true
			stop()
		}
	})
	return found
}

func (s Settings) eachImage(ctx context.Context, visit func(root imageref.Root, source imageref.Source)) {
	c := s.listImageRows(ctx)
	if len(c.files) > 0 && c.settings.MaxBytes == 0 { // mentionsImages knows no limit
		c.files = slices.DeleteFunc(c.files, func(f file) bool { return !s.namesMediaColumn() && !mentionsImages(f) })
	}
	c.onImage = visit
	_ = c.each(ctx, func(*document) error { return nil })
}

// mentionsImages is false if no row of a file can have a tag or a part. It is faster than decoding them.
func mentionsImages(f file) bool {
	for row := range f.contents().Read(rows.Options{Select: peekAll}) {
		if imageref.MayBeIn(row.JSON()) {
			return true
		}
	}
	return false
}

// ClassNames returns the names that the numbers in a column of s.Path stand for, if it is a ClassLabel of
// the datasets library.
func (s Settings) ClassNames(ctx context.Context, column string) []string {
	s.Images.Column = anyImageColumn
	if files := s.listImageRows(ctx).files; len(files) > 0 {
		return files[0].contents().ClassNames(column)
	}
	return nil
}
