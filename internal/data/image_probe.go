package data

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

const (
	// probedImageRows allows for a file that starts with rows of text alone.
	probedImageRows = 1000
	// thoroughRows are those in which any short text is tried as a path. Later ones need an extension.
	thoroughRows = 4
	maxPathBytes = 1024
	// maxProbeFailures ends the search in a file whose images are elsewhere.
	maxProbeFailures = 100
)

// FindImageColumn returns a value for ImageSettings.Column: a column of any name in which one of the first
// rows of s.Path has an image that can be read. If that setting has a value, it is the only candidate. If
// there is none, it returns "", and with it the cause if the rows seem to name images that cannot be read.
func (s Settings) FindImageColumn(ctx context.Context) (_ string, cause error) {
	only := s.Images.Column
	s.Images.Column = anyImageColumn
	c := s.listImageRows(ctx)
	for i := range c.files[:min(len(c.files), maxProbedRows)] {
		found := c.probeImages(&c.files[i], only)
		if len(found.columns) > 0 {
			return cmp.Or(found.series, found.columns[0]), nil
		} else if found.inText {
			return "", nil
		}
		cause = cmp.Or(cause, found.cause)
	}
	return "", cause
}

// imageProbe is what the first rows of a file show about its images.
type imageProbe struct {
	columns []string // that have a readable image, the likeliest first
	copies  []string // those of columns that may have the same image as another
	series  string   // the columns that are numbered like the first of those, as image_1 and image_2, separated by commas
	inText  bool     // a message names a readable image itself
	cause   error    // why the first value that looks like an image cannot be read
}

// probeImages examines all columns of a file, or only one. It ignores the errors that reading the file reports.
func (x *decoder) probeImages(f *file, only string) (found imageProbe) {
	in, err := f.contents().Open()
	if err != nil {
		return found
	}
	defer in.Close()
	p := x.probe(in)
	options := p.allColumns()
	root := x.imageRoot(f)
	n := 0
	failures := 0
	options.IgnoresVectors = true
	options.KeepBinary = func(string) bool { return true }
	for row := range x.probed.read(f, in, options) {
		isImage := func(column string, s imageref.Source) bool {
			named := pixels.HasExtension(s.Name) || chat.IsImage(column) && mayNameImage(column, s.Name) || only != ""
			if s.IsPath() && (len(s.Name) > maxPathBytes || strings.Contains(s.Name, "\n") || !named && n >= thoroughRows) {
				return false
			}
			if only != "" || column == x.ImageColumn() { // which a run reads
				s = root.WithExtension(s)
			}
			err := root.Check(s)
			if err != nil && named {
				failures++
			}
			if err != nil && named && found.cause == nil && (n < thoroughRows || chat.IsImage(column)) {
				found.cause = row.Bad(fmt.Errorf("column %.40q: %w", column, err))
			}
			return err == nil
		}
		p.Cells = chat.AppendColumns(p.Cells[:0], row)
		var firsts []imageref.Source // of found.columns
		for _, column := range imageref.Candidates(p.Cells, only) {
			sources, _ := p.columnImages(column)
			isClip := only == "" && chat.IsVideo(column) && (len(sources) > 1 || len(sources) == 1 && imageref.IsGIF(sources[0].Name))
			if len(sources) > 0 && !isClip && isImage(column, sources[0]) {
				found.columns = append(found.columns, strings.Clone(column))
				firsts = append(firsts, root.Strip(sources[0]))
			}
		}
		if found.columns != nil {
			isText := func(c chat.Column) bool { // as the label in column_2 is
				return c.Value.Str != "" && !pixels.HasExtension(c.Value.Str) && !slices.Contains(found.columns, c.Name)
			}
			found.series = numberedSeries(slices.DeleteFunc(slices.Clone(p.Cells), isText), found.columns[0])
		}
		for i, s := range firsts {
			others := slices.Concat(firsts[:i], firsts[i+1:])
			if slices.ContainsFunc(others, func(other imageref.Source) bool { return mayBeSameImage(s, other) }) {
				found.copies = append(found.copies, found.columns[i])
			}
		}
		for _, cell := range p.Cells {
			found.inText = found.inText || only == "" && slices.ContainsFunc(imageref.InText(cell.Value), func(name string) bool {
				return isImage(cell.Name, imageref.Source{Name: name})
			})
		}
		if n++; n == probedImageRows || failures > maxProbeFailures || found.columns != nil || found.inText {
			break
		}
	}
	return found
}

// numberedSeries joins the names of the cells that differ from column only in their last digit, or returns "" if there is no other.
func numberedSeries(cells chat.Columns, column string) string {
	stem := strings.TrimRight(column, digits)
	var names []string
	for _, c := range cells {
		if len(c.Name) == len(stem)+1 && len(column) == len(c.Name) && strings.TrimRight(c.Name, digits) == stem {
			names = append(names, c.Name)
		}
	}
	if len(names) < 2 {
		return ""
	}
	slices.Sort(names)
	return strings.Join(names, ",")
}

// mayBeSameImage reports whether a row may give one image twice: by the same file name, or as a path and as bytes.
func mayBeSameImage(a, b imageref.Source) bool {
	if a.IsPath() && b.IsPath() {
		return a.Name == b.Name || filepath.IsAbs(a.Name) != filepath.IsAbs(b.Name) && filepath.Base(a.Name) == filepath.Base(b.Name)
	}
	return a.IsPath() != b.IsPath() || a.Name == b.Name && bytes.Equal(a.Binary, b.Binary)
}

// warnOfUnreadImages names the columns of images that the last pass left out of the first file of rows.
func (r columnReport) warnOfUnreadImages() (unread []string) {
	i := slices.IndexFunc(r.files, func(f file) bool { return r.audits[f.path] != nil })
	if i < 0 {
		return nil
	}
	f := &r.files[i]
	a := r.audits[f.path]
	if a.hasImages && a.imageColumn == "" { // its messages name their own
		return nil
	}
	if a.readsImages && a.read != nil && a.rows == 0 { // the rows have failed
		return nil
	}
	if column, _ := r.unreadVideoColumn(f); column != "" { // checkUnreadVideos reports it
		unread = append(unread, column)
	}
	found := r.probeImages(f, "")
	for _, column := range found.columns {
		log := r.gate(AllowUnusedData)
		fix := fmt.Sprintf("to use them, set data.images.column to %.80q", column)
		parent, _, isMember := strings.Cut(column, ".")
		isSibling := isMember && strings.HasPrefix(a.imageColumn, parent+".")
		switch {
		case column == a.imageColumn, slices.Contains(strings.Split(a.imageColumn, ","), column), a.hasImages && isMember && !isSibling:
			continue
		case a.hasImages:
			if slices.Contains(found.copies, column) || r.settings.MinKept == 0 {
				log = r.log
			}
			fix = fmt.Sprintf("if they belong in the prompt, set data.images.column to %.160q", a.imageColumn+","+column)
		case a.hasVideos: // the column may list their frames
			log = r.log
		case !a.readsImages:
			fix += ", with a model that reads images"
		}
		unread = append(unread, column)
		log("warning: %s is read without the images in its column %.80q; %s", f.name, column, fix)
	}
	return unread
}
