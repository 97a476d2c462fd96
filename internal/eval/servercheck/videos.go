package servercheck

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/eval/openai"
)

// videoTimes returns what a server must know about the frames of a prompt's videos, or nil if it has none.
// A request has one such setting for all its videos.
func videoTimes(q *data.Question) (*openai.MediaOptions, error) {
	var first *data.Video
	for _, m := range q.Images {
		switch v := m.Video; {
		case v == nil:
		case first == nil:
			first = v
		case v.Rate != first.Rate || v.Length != first.Length || !slices.Equal(v.Indices, first.Indices):
			return nil, fmt.Errorf("%s: its videos have different lengths or rates, which one request cannot state; leave out the row, or --server", q.Where)
		}
	}
	if first == nil {
		return nil, nil
	}
	times := openai.VideoOptions{FPS: first.Rate, Indices: first.Indices, Length: first.Length, Frames: len(first.Indices)}
	if first.Times != nil { // the processor derives the rate of the frames from the length, so that must be the segment's
		times.Indices = slices.Clone(first.Indices)
		for k := range times.Indices {
			times.Indices[k] -= first.Indices[0]
		}
		times.Length = times.Indices[len(times.Indices)-1] + 1
	}
	return &openai.MediaOptions{Video: times}, nil
}

// videoURL returns the frames that the model was given, since a server would choose others.
func (c Check) videoURL(m data.Image) (string, error) {
	const quality = 95
	all := make([]int, len(m.Video.Indices))
	for i := range all {
		all[i] = i
	}
	frames, err := c.Images.VideoFrames(m.FirstID, all...)
	encoded := make([]string, len(frames))
	for i, f := range frames {
		encoded[i] = base64.StdEncoding.EncodeToString(f.JPEG(quality))
	}
	return "data:video/jpeg;base64," + strings.Join(encoded, ","), err
}
