package data

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// VideoSettings say how the videos of rows are found, sampled and sized. A zero means the default.
type VideoSettings struct {
	FPS         float64 `yaml:"fps" default:"2" help:"Frames per second to take from a video file, and the rate of a list of frames."`
	MaxFrames   int     `yaml:"max_frames" default:"32" min:"2" max:"768" help:"Frames to take from a video file at most, evenly spaced. A list keeps all its frames."`
	FrameTokens int     `yaml:"frame_tokens" default:"128" min:"1" help:"Tokens per pair of frames; larger frames are scaled down."`
	Column      string  `yaml:"column" help:"Column or dotted path with each row's video or list of videos; a video is a file's path, with or without its extension, a folder of frames, or a list of frames' paths. Without <video> tags or video parts, they go before the first user message. Rows without it use the column videos or video, and only if a tag or part refers to it. Rows with other videos stop the run, unless this is none."`
	Files       bool    `yaml:"files" resume:"free" default:"false" help:"The rows name video files, so deploy and submit install PyAV. They detect that in rows that they upload, but not in rows on S3, the Hub or a volume."`

	DecodeGigapixels float64 `yaml:"decode_gigapixels" resume:"free" default:"35" help:"Billions of pixels that reading one clip may decode, counting each frame from the key frame before it; a clip that needs more is a bad row. Above the default, the decoder's time limits grow in proportion."`
}

// maxVideoFrames is the limit of qwen-vl-utils.
const maxVideoFrames = 768

func (s VideoSettings) withDefaults() VideoSettings {
	s.FPS, s.MaxFrames, s.FrameTokens = cmp.Or(s.FPS, 2), cmp.Or(s.MaxFrames, 32), cmp.Or(s.FrameTokens, 128)
	return s
}

func (s VideoSettings) check(bad func(key, format string, args ...any)) {
	const maxFPS, maxGigapixels = 1000, 10000
	if !(s.FPS >= 0 && s.FPS <= maxFPS) {
		bad("videos.fps", "%v is not between 0 and %d", s.FPS, maxFPS)
	}
	if n := s.MaxFrames; n < 0 || n == 1 || n > maxVideoFrames {
		bad("videos.max_frames", "%d is not between 2 and %d", n, maxVideoFrames)
	}
	if n := s.DecodeGigapixels; !(n >= 0 && n <= maxGigapixels) {
		bad("videos.decode_gigapixels", "%v is not between 0 and %d", n, maxGigapixels)
	}
	if s.FrameTokens < 0 {
		bad("videos.frame_tokens", "%d is negative", s.FrameTokens)
	}
}

// Video describes the chosen frames of a video. The model reads them in pairs, each like an image.
type Video struct {
	Indices []int   // of the chosen frames in the file, folder or list; their number is even
	Length  int     // the frames of the whole file or folder, or those of a list as in Indices
	Rate    float64 // frames per second of the file or list
	// Times has each pair's position on the time axis, counted from the first. It is nil if the model reads
	// a timestamp before each pair.
	Times []int

	Source [sha256.Size]byte // the hash of the file, or of all frames of a list
	Frames []Image           `json:",omitempty"` // of a list; nil for a file
	Scan   string            `json:",omitempty"` // what decoding a file needs, in a format that may change
}

// pairs returns the number of times that the vision encoder reads m's grid.
func (m Image) pairs() int {
	if m.Video == nil {
		return 1
	}
	return len(m.Video.Indices) / 2
}

// videoCounts returns the number of videos, and of the files among them.
func (t *ImageTable) videoCounts() (videos, files int) {
	for _, f := range t.all() {
		if f.Video != nil {
			videos++
			if f.Video.Frames == nil {
				files++
			}
		}
	}
	return videos, files
}

func (s *Stats) countImages(t *ImageTable) {
	s.Videos, s.VideoFiles = t.videoCounts()
	s.Images = t.Len() - s.Videos
}

// openFrames returns the entry of a list of frames, without numbering it.
func (t *ImageTable) openFrames(frames []Image, given chat.Video) (*imageFile, error) {
	first, h := frames[0], sha256.New()
	v := &Video{Frames: frames, Rate: cmp.Or(given.SampleFPS, given.FPS, t.videos.FPS), Length: len(frames) + len(frames)%2}
	for i, frame := range frames {
		if frame.Width != first.Width || frame.Height != first.Height {
			return nil, fmt.Errorf("frame %d has %dx%d pixels, but the first has %dx%d; give all frames one size",
				i+1, frame.Width, frame.Height, first.Width, first.Height)
		}
		h.Write(frame.Hash[:])
	}
	h.Sum(v.Source[:0])
	for i := range v.Length {
		v.Indices = append(v.Indices, i)
	}
	sampledRate := v.Rate
	if t.timesSample(given) {
		for k := range v.Indices { // the last of an odd number of frames is repeated
			v.Indices[k] = given.Numbers[min(k, len(frames)-1)]
		}
		v.Length = given.Numbers[len(frames)-1] + 1
		sampledRate = float64(len(v.Indices)) / float64(v.Length) * v.Rate
	}
	return t.addVideo(Image{Path: first.Path, Width: first.Width, Height: first.Height, Video: v}, sampledRate)
}

// timesSample reports whether v is a sample of a folder's frames, and the model is told their times.
func (t *ImageTable) timesSample(v chat.Video) bool {
	return v.Numbers != nil && t.timing().time != visionfamily.TimeInPairs
}

// addVideo sizes and times a video whose frames are chosen, at sampledRate per second. It returns the table's entry for it.
func (t *ImageTable) addVideo(m Image, sampledRate float64) (*imageFile, error) {
	p, err := t.processor()
	if err != nil {
		return nil, err
	} else if p.TemporalPatchSize != 2 {
		return nil, processorError{fmt.Errorf("%s: videos need a temporal_patch_size of 2, not %d; use the files of the original model", t.settings.ModelDir, p.TemporalPatchSize)}
	}
	if m.Rows, m.Columns, err = p.FrameGrid(m.Width, m.Height, t.videos.FrameTokens); err != nil {
		return nil, err
	}
	v := m.Video
	if v.Times, err = t.timing().times(m.pairs(), sampledRate); err != nil {
		return nil, err
	}
	m.Hash = sha256.Sum256(fmt.Appendln(nil, "video 1", v.Source, v.Indices, v.Rate, v.Times, m.Rows, m.Columns))
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byHash[m.Hash] == nil {
		t.byHash[m.Hash] = &imageFile{Image: m}
	}
	return t.byHash[m.Hash], nil
}

// verifyFrames decodes the frames of a list. Files are decoded only when they are used.
func (v *Video) verifyFrames() error {
	for i, frame := range v.Frames {
		if err := (&imageFile{Image: frame}).verify(); err != nil {
			return fmt.Errorf("frame %d: %w", i+1, err)
		}
	}
	return nil
}

// VideoLimits returns the settings with which the table reads videos.
func (t *ImageTable) VideoLimits() pixels.VideoLimits {
	s := t.videos
	return pixels.VideoLimits{FPS: s.FPS, MaxFrames: s.MaxFrames, FrameTokens: s.FrameTokens, MostFrames: s.MaxFrames}
}

// VideoFrames returns some of the chosen frames, counted from 0, of the video with this token id.
// They have the size in which the model reads them.
func (t *ImageTable) VideoFrames(id int32, chosen ...int) ([]pixels.Frame, error) {
	f := t.find(id)
	if f == nil || f.Video == nil {
		return nil, fmt.Errorf("data: token %d belongs to no video", id)
	} else if f.Video.Frames == nil {
		return t.fileFrames(f.Image, chosen)
	}
	width, height := t.resizedSize(f.Image)
	frames := make([]pixels.Frame, len(chosen))
	for i, k := range chosen {
		source := imageFile{Image: f.Video.Frames[min(k, len(f.Video.Frames)-1)]}
		content, err := source.read()
		if err != nil {
			return nil, err
		}
		if frames[i], err = pixels.DecodeFrame(content, width, height); err != nil {
			return nil, fmt.Errorf("%s: %w", source.Path, err)
		}
	}
	return frames, nil
}

// pairPatches is Patches for the pair of a video that has this token id.
func (t *ImageTable) pairPatches(m Image, id int32, dst []float32) error {
	pair := int(id-m.FirstID) / (m.Rows * m.Columns)
	frames, err := t.VideoFrames(id, 2*pair, 2*pair+1)
	p, processorErr := t.processor()
	if err := errors.Join(err, processorErr); err != nil {
		return err
	}
	p.PairPatches(dst, frames[0], frames[1])
	return nil
}

func isVideo(m rowImage) bool { return m.Video != nil }

func (m Image) describeVideo() string {
	v := m.Video
	return fmt.Sprintf("%d frames from %.1f to %.1f s, %dx%d pixels as %d x %dx%d tokens, %s", len(v.Indices),
		float64(v.Indices[0])/v.Rate, float64(v.Indices[len(v.Indices)-1])/v.Rate, m.Width, m.Height, m.pairs(), m.Columns, m.Rows, m.Path)
}

// describeVideos returns a line about all videos, or "" if there are none.
func (t *ImageTable) describeVideos() string {
	var tokens, frames []int
	sum := 0
	for _, f := range t.all() {
		if f.Video != nil {
			tokens, frames, sum = append(tokens, f.Tokens()), append(frames, len(f.Video.Indices)), sum+f.Tokens()
		}
	}
	if tokens == nil {
		return ""
	}
	return fmt.Sprintf("videos: %d distinct, of %d to %d frames and %d to %d tokens (mean %.1f)\n",
		len(tokens), slices.Min(frames), slices.Max(frames), slices.Min(tokens), slices.Max(tokens), float64(sum)/float64(len(tokens)))
}
