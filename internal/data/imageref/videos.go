package imageref

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// VideosInCell returns the videos in a column's value: one, a list of them, or a list of one's frames. It notes ignored keys in c.
func VideosInCell(c *chat.Conversation, column string, value gjson.Result) (videos []chat.Video, _ error) {
	for _, item := range columns.Parse(value).Array() {
		if chat.IsEmpty(item) {
			continue
		} else if item.Type == gjson.Number { // an id
			item = gjson.Result{Type: gjson.String, Str: item.Raw}
		}
		v, err := c.ReadVideo(item)
		if err == nil && !v.HasSource() {
			err = errors.New(`a video has no path; give it as a string, or under the key "video" or "path"`)
		}
		if err != nil {
			return nil, fmt.Errorf("column %.40q: %w", column, err)
		}
		videos = append(videos, v)
	}
	if len(videos) < 2 || slices.ContainsFunc(videos, func(v chat.Video) bool { return !IsStill(v.Path) }) {
		return videos, nil
	}
	var clip chat.Video
	for _, frame := range videos {
		clip.Frames = append(clip.Frames, frame.Path)
	}
	return []chat.Video{clip}, nil
}

// ErrVideoURL is the error for a link in place of a video's path.
var ErrVideoURL = errors.New("URLs are not fetched; download the video, and give its path")

// ResolveVideo is Resolve for a video file or a frame.
func (r Root) ResolveVideo(name string) (string, error) {
	if strings.Contains(strings.TrimPrefix(name, "file://"), "://") {
		return "", ErrVideoURL
	}
	path, err := pixels.Resolve(r.Dir, name, r.LinkTarget)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%w; correct the path, or set data.images.root to the folder that has the videos", err)
	} else if err != nil {
		return r.Resolve(name)
	}
	return path, nil
}

// GuessedVideoError says why a value cannot be read that only its extension marks as a video. It may be mere text.
type GuessedVideoError struct{ Err error }

func (e GuessedVideoError) Error() string { return e.Err.Error() }
func (e GuessedVideoError) Unwrap() error { return e.Err }

// File is an image or a video that a user names for a single prompt.
type File struct {
	Path    string
	IsVideo bool
}
