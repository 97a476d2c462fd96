package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

const (
	videoColumnKey = "data.videos.column"
	noVideos       = videoColumnKey + "=none"
)

// findMedia finds the columns of a dataset's images and videos. Without images, set.names.Image is the column of
// videos, since both have one role in the guesses about the other columns.
func (cf *columnFinder) findMedia(ctx context.Context, r *defaults.Reader, set *rowSet) error {
	if !imagefeed.Supports(r.Model.Source) {
		return cf.findImages(ctx, r, set)
	}
	videos := &set.settings.Videos
	named := set.settings
	if named.Videos.Column = columns.WithoutStars(set.names.Image); named.Videos.Column != "" {
		column, cause := named.FindVideoColumn(ctx)
		named.Images.Column = named.Videos.Column
		if image, _ := named.FindImageColumn(ctx); column != "" || cause != nil && image == "" { // an embedded image is no video
			videos.Column = named.Videos.Column
			return cf.findVideos(ctx, r, set)
		}
	}
	if err := cf.findImages(ctx, r, set); err != nil || videos.Column == "" && (cf.fixed[videoColumnKey] || cf.imported != nil) {
		return err
	}
	return cf.findVideos(ctx, r, set)
}

// findVideos finds the column and the root of a dataset's videos.
func (cf *columnFinder) findVideos(ctx context.Context, r *defaults.Reader, set *rowSet) error {
	s, dir := &set.settings, set.folder()
	hasImages := s.Images.Column != ""
	column, cause := s.FindVideoColumn(ctx)
	if errors.Is(cause, fs.ErrNotExist) && s.Images.Root == "" && dir != "" && !hasImages {
		if roots, found := mediaRoots(ctx, *s, dir, data.Settings.FindVideoColumn); len(roots) == 1 {
			column, cause = found, nil
			s.Images.Root, set.imageRoot = roots[0], roots[0]
		}
	}
	_, isGuess := errors.AsType[imageref.GuessedVideoError](cause)
	switch {
	case hasImages && s.Videos.Column == "" && column == "": // the column may only name the images' origin
	case cause != nil && s.Videos.Column == "" && isGuess:
		r.Log("warning: no video can be read, so %s is not set: %v", videoColumnKey, cause)
	case cause != nil:
		return cf.unreadableVideos(ctx, set, cause)
	case column != "":
		s.Videos.Column, set.videoColumn = column, column
		set.names.Image = cmp.Or(set.names.Image, column)
	}
	return nil
}

// unreadableVideos is unreadableImages for videos.
func (cf *columnFinder) unreadableVideos(ctx context.Context, set *rowSet, cause error) error {
	purpose, settings := "to train without them", []string{noVideos}
	rootKey, dir := set.key("images.root")+"=", set.folder()
	if prefix, root := movedImages(cmp.Or(set.settings.Images.Root, dir), cause); prefix != "" {
		purpose, settings = "to read them from "+root+" in place of "+prefix, []string{rootKey + root, "data.images.strip_prefix=" + prefix}
	}
	for _, start := range []string{dir, filepath.Join(dir, ".."), filepath.Join(dir, "../.."), "."} {
		if roots, _ := mediaRoots(ctx, set.settings, start, data.Settings.FindVideoColumn); dir != "" && roots != nil {
			purpose, settings = "to read them from "+roots[0], []string{rootKey + roots[0]}
			break
		}
	}
	if settings[0] == noVideos && set.settings.Videos.Column != "" {
		return fmt.Errorf("no video can be read: %w", cause)
	}
	return fmt.Errorf("no video can be read: %w\n%s:\n  %s", cause, purpose, cf.command(set.names, settings...))
}

// medium says what the column names.Image has.
func (s *rowSet) medium() string {
	if s.videoColumn != "" && s.settings.Images.Column == "" {
		return "video"
	}
	return "image"
}

// imageColumn returns the value of data.images.column for a mapping of the rows.
func (s *rowSet) imageColumn(m columns.Mapping) string {
	if s.medium() == "video" {
		return ""
	}
	return cmp.Or(m.Image, s.names.Image)
}

// writeVideoColumn puts a dataset's column of videos into the configuration and into r. Sources share that key.
func (cf *columnFinder) writeVideoColumn(r *defaults.Reader, set *rowSet) error {
	switch earlier := r.Settings.Videos.Column; {
	case set.videoColumn == "" || set.videoColumn == earlier:
	case earlier != "":
		return fmt.Errorf("%s has its videos in column %.40q, but %s is %.40q for all datasets; rename that column", set.name(), set.videoColumn, videoColumnKey, earlier)
	default:
		r.Settings.Videos.Column = set.videoColumn
		cf.set(videoColumnKey, set.videoColumn, "its videos go at a row's <video> tags or parts, or else before the question")
	}
	return nil
}
