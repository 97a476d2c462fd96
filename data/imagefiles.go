package data

import (
	"context"
	"maps"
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
	c, found := s.listImageRows(ctx), map[string]bool{}
	c.files = slices.DeleteFunc(c.files, func(f file) bool { return s.Images.Column == "" && !mentionsImages(f) })
	c.onImage = func(root string, source imageSource) {
		if !source.isPath() {
			return
		}
		if _, err := pixels.Resolve(root, source.name); err == nil {
			found[pixels.Join(root, source.name)] = true
		}
	}
	_ = c.each(ctx, func(*document) error { return nil })
	return slices.Sorted(maps.Keys(found))
}

// mentionsImages is false if no row of a file can have a tag or a part. It is faster than decoding them.
func mentionsImages(f file) bool {
	peekAll := func(columns []string) (use, peek []string) { return nil, columns }
	for row := range rows.Read(f.path, rows.Options{Select: peekAll}) {
		if strings.Contains(row.JSON(), "mage") || strings.Contains(row.JSON(), "img") {
			return true
		}
	}
	return false
}

// FindImageColumn returns a value for ImageSettings.Column: a column in which one of the first rows of
// s.Path has an image that can be read. It returns "" if there is none.
func (s Settings) FindImageColumn(ctx context.Context) string {
	c := s.listImageRows(ctx)
	for i := range c.files[:min(len(c.files), maxProbedRows)] {
		if column := c.findImageColumn(&c.files[i]); column != "" {
			return column
		}
	}
	return ""
}

// probedImageRows allows for a file that starts with rows of text alone.
const probedImageRows = 1000

func (c *corpus) findImageColumn(f *file) string {
	in, err := rows.Open(f.path)
	if err != nil {
		return ""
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
			if sources, _ := p.columnImages(cell.Name); len(sources) > 0 && sources[0].isImage(root) {
				return strings.Clone(cell.Name)
			}
		}
		if left--; left == 0 {
			break
		}
	}
	return ""
}

func (s imageSource) isImage(root string) bool {
	content := s.binary
	if s.isPath() {
		path, _ := pixels.Resolve(root, s.name)
		content, _ = pixels.ReadFile(path)
	} else if content == nil {
		content, _ = pixels.DecodeDataURL(s.name)
	}
	_, _, err := pixels.Size(content) // fails after any of the errors above
	return err == nil
}
