package imagefeed

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/dataformat/imageref"
	"github.com/gofsdp/gofsdp/internal/dataformat/pixels"
	"github.com/gofsdp/gofsdp/internal/dataformat/videofile"
)

// TrainedVideoLimits returns the limits with which the model or adapter whose tokenizer is in dir was trained, or zeros.
func TrainedVideoLimits(dir string) pixels.VideoLimits {
	return pixels.RecordedVideoLimits(tokenizerConfig(dir))
}

// WithTrainedVideoLimits is WithTrainedLimits for videos.
func WithTrainedVideoLimits(s data.VideoSettings, dir string) data.VideoSettings {
	l := TrainedVideoLimits(dir)
	s.FPS, s.MaxFrames, s.FrameTokens = cmp.Or(s.FPS, l.FPS), cmp.Or(s.MaxFrames, l.MaxFrames), cmp.Or(s.FrameTokens, l.FrameTokens)
	return s
}

// VideoLimits returns what an export records about the videos of t. ok is false if it has none.
func VideoLimits(t *data.ImageTable) (l pixels.VideoLimits, ok bool) {
	for i := range t.Len() {
		if v := t.At(i).Video; v != nil {
			if !ok {
				l, ok = imageref.VideosOf(t).Limits(), true
			}
			l.MostFrames = max(l.MostFrames, len(v.Indices))
		}
	}
	return l, ok
}

// WarnOfVideoLimits logs a warning if the model whose tokenizer is in dir was trained with other limits than those of t.
func WarnOfVideoLimits(t *data.ImageTable, dir string, log func(string, ...any)) {
	own, trained := imageref.VideosOf(t).Limits(), TrainedVideoLimits(dir)
	own.MostFrames = trained.MostFrames
	if trained.FrameTokens > 0 && trained != own {
		log("warning: the model was trained with data.videos.fps: %v, max_frames: %d and frame_tokens: %d, and this run has other values; set those keys to keep them",
			trained.FPS, trained.MaxFrames, trained.FrameTokens)
	}
}

// VideoRoom returns the tokens of a long video with its timestamps, if s, the rows or the model whose tokenizer
// is in dir show that there are videos. Otherwise it returns 0.
func VideoRoom(ctx context.Context, s data.Settings, dir string) int {
	const timestampTokens = 20 // with a tokenizer of single bytes
	trained := TrainedVideoLimits(dir)
	if s.Videos.Column == "" && trained.FrameTokens == 0 && !slices.ContainsFunc(s.ImagePaths(ctx), videofile.HasExtension) {
		if column, _ := s.FindVideoColumn(ctx); column == "" {
			return 0
		}
	}
	l := imageref.VideosOf(data.NewImageTable(s)).Limits()
	return max(l.MaxFrames, trained.MostFrames) / 2 * (l.FrameTokens + timestampTokens)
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
		imageref.VideosOf(table).Prefetch(files)
	}
}

// Waited returns the time for which Patches has waited for the frames of video files. s may be nil.
func (s *Source) Waited() time.Duration {
	if s == nil {
		return 0
	}
	return s.waited
}
