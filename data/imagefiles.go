package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/dataset"
	"github.com/gofsdp/gofsdp/internal/dataformat/pixels"
	"github.com/gofsdp/gofsdp/internal/dataformat/rows"
)

// listImageRows returns a corpus of all files of s.Path, in any split, that opens no image. It ignores
// errors, which opening the data reports.
func (s Settings) listImageRows(ctx context.Context) *corpus {
	s.Sources, s.Validation, s.MaxBytes, s.Holdout, s.BadRows, s.ChatTemplate = nil, nil, 0, holdOutAll, skipBadRows, ""
	x, err := newDecoder(s, "")
	if err != nil {
		return &corpus{}
	}
	c := &corpus{decoder: x, log: orDiscard(nil), logged: map[string]bool{}}
	c.files, _ = listFiles(ctx, s, "", s.Path, dataset.Training, c.log)
	c.expectQuestions(true) // which accepts the most layouts
	return c
}

// ImagePaths returns the sorted paths of the image files that the local rows of s.Path name, for copying
// them along. A path is absolute only if it or its root is written so. Those that a run would refuse as
// missing or outside the root are left out.
func (s Settings) ImagePaths(ctx context.Context) []string {
	found := map[string]bool{}
	s.eachImage(ctx, func(root string, source imageSource) {
		if !source.isPath() {
			return
		}
		if _, err := pixels.Resolve(root, source.name); err == nil {
			found[pixels.Join(root, source.name)] = true
		}
	})
	return slices.Sorted(maps.Keys(found))
}

// HasImages reports whether a local row of s.Path has an image that a run would read.
func (s Settings) HasImages(ctx context.Context) (found bool) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	s.eachImage(ctx, func(string, imageSource) {
		found = true
		stop()
	})
	return found
}

func (s Settings) eachImage(ctx context.Context, visit func(root string, source imageSource)) {
	c := s.listImageRows(ctx)
	c.files = slices.DeleteFunc(c.files, func(f file) bool { return s.Images.Column == "" && !mentionsImages(f) })
	c.onImage = visit
	_ = c.each(ctx, func(*document) error { return nil })
}

// imageName matches the end of a tag, or of a key or type that names an image, in JSON that may be nested in a string.
var imageName = regexp.MustCompile(`^(?:mage|img)[\w-]*(?:\\*["'>]|\\+u003[eE])`)

// mentionsImages is false if no row of a file can have a tag or a part. It is faster than decoding them.
func mentionsImages(f file) bool {
	peekAll := func(columns []string) (use, peek []string) { return nil, columns }
	for row := range rows.Read(f.path, rows.Options{Select: peekAll}) {
		for _, word := range []string{"mage", "img"} {
			for rest := row.JSON(); strings.Contains(rest, word); rest = rest[len(word):] {
				if rest = rest[strings.Index(rest, word):]; imageName.MatchString(rest) {
					return true
				}
			}
		}
	}
	return false
}

// FindImageColumn returns a value for ImageSettings.Column: a column in which one of the first rows of
// s.Path has an image that can be read. If there is none, it returns "", and with it the cause if a
// column seems to hold images.
func (s Settings) FindImageColumn(ctx context.Context) (_ string, cause error) {
	c := s.listImageRows(ctx)
	for i := range c.files[:min(len(c.files), maxProbedRows)] {
		column, err := c.findImageColumn(&c.files[i])
		if cause = cmp.Or(cause, err); column != "" {
			return column, nil
		}
	}
	return "", cause
}

// ClassNames returns the names that the numbers in a column of s.Path stand for, if it is a ClassLabel of
// the datasets library.
func (s Settings) ClassNames(ctx context.Context, column string) []string {
	if files := s.listImageRows(ctx).files; len(files) > 0 {
		return rows.ClassNames(files[0].path, column)
	}
	return nil
}

// probedImageRows allows for a file that starts with rows of text alone.
const probedImageRows = 1000

func (c *corpus) findImageColumn(f *file) (_ string, cause error) {
	in, err := rows.Open(f.path)
	if err != nil {
		return "", nil // opening the data reports it
	}
	defer in.Close()
	// The datasets library's image folders have file_name or file_names.
	candidate := func(column string) bool {
		return chat.IsImage(column) || strings.TrimSuffix(column, "s") == "file_name"
	}
	peek := func(columns []string) (use, peek []string) {
		return nil, slices.DeleteFunc(columns, func(column string) bool { return !candidate(column) })
	}
	p, left := &pass{corpus: c, decoder: c.decoder, input: in}, probedImageRows
	root := c.imageRoot(f)
	for row := range in.Rows(rows.Options{Select: peek, KeepBinary: candidate, ChooseList: p.chooseList}) {
		p.cells = chat.AppendColumns(p.cells[:0], row)
		for _, cell := range p.cells {
			if !candidate(cell.Name) {
				continue
			}
			sources, _ := p.columnImages(cell.Name)
			if len(sources) == 0 {
				continue
			}
			if err := sources[0].checkHeader(root); err == nil {
				return strings.Clone(cell.Name), nil
			} else if cause == nil && (chat.IsImage(cell.Name) || imageExtension.MatchString(sources[0].name)) {
				cause = row.Bad(fmt.Errorf("column %.40q: %w", cell.Name, err))
			}
		}
		if left--; left == 0 {
			break
		}
	}
	return "", cause
}

var imageExtension = regexp.MustCompile(`(?i)\.(png|jpe?g|webp|gif|bmp|tiff?)$`)

func (s imageSource) checkHeader(root string) (err error) {
	content := s.binary
	if s.isPath() {
		var path string
		if path, err = resolveImage(root, s.name); err == nil {
			content, err = pixels.ReadFile(path)
		}
	} else if content == nil {
		content, err = pixels.DecodeDataURL(s.name)
	}
	if err == nil {
		_, _, err = pixels.Size(content)
	}
	return err
}

// resolveImage is pixels.Resolve with the fix in its errors.
func resolveImage(root, name string) (string, error) {
	path, err := pixels.Resolve(root, name)
	if errors.Is(err, pixels.ErrOutsideRoot) || errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w; correct the path, or set data.images.root to the folder that has the images", err)
	}
	return path, err
}
