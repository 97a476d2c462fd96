package data

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/imageref"
	"github.com/gofsdp/gofsdp/internal/dataformat/pixels"
	"github.com/gofsdp/gofsdp/internal/dataformat/videofile"
)

// FindVideoColumn is FindImageColumn for VideoSettings.Column. It decodes no video file. Unless that setting names
// the column, one with lists of frames must have a name such as video, videos or video_path.
func (s Settings) FindVideoColumn(ctx context.Context) (_ string, cause error) {
	only := s.Videos.Column
	s.Images.Column = anyImageColumn
	c := s.listImageRows(ctx)
	for i := range c.files[:min(len(c.files), maxProbedRows)] {
		column, err := c.probeVideos(&c.files[i], only)
		if column != "" {
			return column, nil
		}
		cause = cmp.Or(cause, err)
	}
	return "", cause
}

// probeVideos returns the first column of a file that has a readable video, or else why the first that it names is not.
func (c *corpus) probeVideos(f *file, only string) (_ string, cause error) {
	in, err := f.contents().Open()
	if err != nil {
		return "", nil // reading the file reports it
	}
	defer in.Close()
	p := &pass{corpus: &corpus{decoder: c.decoder, log: orDiscard(nil), logged: map[string]bool{}}, decoder: c.decoder, input: in}
	options, root := p.allColumns(), c.imageRoot(f)
	options.IgnoresVectors = true
	n, failures := 0, 0
	var guessed error
	for row := range in.Rows(options) {
		p.Cells = chat.AppendColumns(p.Cells[:0], row)
		columns := imageref.Candidates(p.Cells, only)
		named := slices.DeleteFunc(slices.Clone(columns), func(column string) bool { return only == "" && !chat.IsVideo(column) })
		for _, column := range slices.Concat(named, slices.DeleteFunc(columns, chat.IsVideo)) {
			_, value := p.CellAt(column)
			videos, _ := imageref.VideosInCell(new(chat.Conversation), column, value) // reading the row reports an error
			if videos == nil || !isVideoSource(videos[0], slices.Contains(named, column)) {
				continue
			}
			_, err := root.ResolveVideo(root.Strip(imageref.Source{Name: videos[0].Paths()[0]}).Name)
			if err == nil {
				return strings.Clone(column), nil
			}
			failures++
			err = row.Bad(fmt.Errorf("column %.40q: %w", column, err))
			if slices.Contains(named, column) {
				cause = cmp.Or(cause, err)
			} else if guessed == nil && !strings.Contains(videos[0].Path, " ") {
				guessed = imageref.GuessedVideoError{Err: err}
			}
		}
		if n++; n == probedImageRows || failures > maxProbeFailures {
			break
		}
	}
	return "", cmp.Or(cause, guessed)
}

// isVideoSource reports whether v seems to name a video. In a column whose name does not say so, only a file does.
func isVideoSource(v chat.Video, isNamed bool) bool {
	isPath := len(v.Path) <= maxPathBytes && !strings.Contains(v.Path, "\n")
	return isPath && videofile.HasExtension(v.Path) || isNamed && slices.ContainsFunc(v.Frames, pixels.HasExtension)
}

// warnOfUnreadVideos is warnOfUnreadImages for a column of video files whose name does not show it. It returns that column, or "".
func (c *corpus) warnOfUnreadVideos(f *file, a *columnAudit) string {
	if a.hasVideos || !a.readsImages {
		return ""
	}
	column, _ := c.probeVideos(f, "")
	if column == "" || chat.IsVideo(column) || column == a.imageColumn {
		return ""
	}
	c.log("warning: %s is read without the videos in its column %.80q; to use them, set data.videos.column to %.80[2]q", f.name, column)
	return column
}
