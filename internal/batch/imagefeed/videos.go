package imagefeed

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

// VideoLimits returns what an export records about the videos of t. ok is false if it has none.
func VideoLimits(t *data.ImageTable) (l pixels.VideoLimits, ok bool) {
	for i := range t.Len() {
		if v := t.At(i).Video; v != nil {
			if !ok {
				l, ok = t.VideoLimits(), true
			}
			l.MostFrames = max(l.MostFrames, len(v.Indices))
		}
	}
	return l, ok
}

// NoteVideoLimits logs the limits of t's videos, if it has any. They follow the model, so two models may see different frames.
func NoteVideoLimits(t *data.ImageTable, log func(string, ...any)) {
	if l, ok := VideoLimits(t); ok {
		log("note: videos are read with data.videos.fps=%v, max_frames=%d and frame_tokens=%d; to compare models, give each the same",
			l.FPS, l.MaxFrames, l.FrameTokens)
	}
}

// Decoding is the work of decoding a dataset's video files. It is zero without any.
type Decoding struct {
	ClipPixels  float64 // the mean that is decoded for a clip
	FramePixels int     // of the largest frame, before resizing
	Share       float64 // of the files among the distinct images and videos
}

// MeasureDecoding estimates the work for the video files of t from their scans.
func MeasureDecoding(t *data.ImageTable) (d Decoding) {
	files := 0
	for i := range t.Len() {
		var info videofile.Info
		if m := t.At(i); isFile(m) && json.Unmarshal([]byte(m.Video.Scan), &info) == nil {
			chosen := m.Video.Indices
			files++
			d.ClipPixels += info.DecodedPixels(chosen[0], chosen[len(chosen)-1], len(chosen))
			d.FramePixels = max(d.FramePixels, info.Width*info.Height)
		}
	}
	if files > 0 {
		d.ClipPixels /= float64(files)
		d.Share = float64(files) / float64(t.Len())
	}
	return d
}

// CountVideos returns the number of videos in t.
func CountVideos(t *data.ImageTable) (n int) {
	for i := range t.Len() {
		if t.At(i).Video != nil {
			n++
		}
	}
	return n
}

func isFile(m data.Image) bool { return m.Video != nil && m.Video.Frames == nil }

// prefetchFiles starts decoding the first video files of the queue.
func (s *Source) prefetchFiles() {
	table, isPlain := s.table.(*data.ImageTable)
	swap, isSwapped := s.table.(swapped)
	if isSwapped {
		table = swap.ImageTable
	} else if !isPlain {
		return
	}
	var files []int32
	for _, id := range s.queue {
		m, _ := table.Find(id)
		if other, ok := swap.partners[m.FirstID]; ok {
			m = other
		}
		if isFile(m) && len(files) < 2*videofile.Ahead && !slices.Contains(files, m.FirstID) {
			files = append(files, m.FirstID)
		}
	}
	if !slices.Equal(files, s.files) {
		s.files = files
		table.PrefetchVideos(files)
	}
}

// Waited returns the time for which Patches has waited for the frames of video files. s may be nil.
func (s *Source) Waited() time.Duration {
	if s == nil {
		return 0
	}
	return s.waited
}
