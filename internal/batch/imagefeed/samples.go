package imagefeed

import (
	"encoding/base64"
	"image/jpeg"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/record"
)

// These limits keep run.json small.
const (
	minSide, maxSide = 240, 1440
	thumbnailBytes   = 1 << 20 // of all samples, unless minSide needs more
	maxThumbnails    = 4       // of a prompt
	stripFrames      = 6       // of a video
)

// InPrompt returns the images of a prompt's tokens, in order.
func InPrompt(t *data.ImageTable, ids []int32) (images []data.Image) {
	for _, id := range ids {
		if m, ok := t.Find(id); ok && id == m.FirstID {
			images = append(images, m)
		}
	}
	return images
}

// Describe returns what a run's record keeps of a prompt's images, or nil if there are none. The record
// has that many samples.
func Describe(t *data.ImageTable, images []data.Image, samples int) []record.SampleImage {
	if len(images) == 0 {
		return nil
	}
	list := make([]record.SampleImage, len(images))
	for i, m := range images {
		list[i].File = m.Path
		list[i].BoxWidth, list[i].BoxHeight = boxSize(t, m)
		if m.Video != nil {
			list[i].Frames = len(m.Video.Indices)
		}
		if i >= maxThumbnails {
			continue
		}
		file, err := preview(t, m, thumbnailBytes/samples/min(len(images), maxThumbnails))
		if err == nil { // encoding the image reports any error
			list[i].Thumbnail = base64.StdEncoding.EncodeToString(file)
		}
	}
	return list
}

// preview returns a JPEG of about limit bytes at most: a thumbnail, or for a video a strip of evenly spaced frames.
func preview(t *data.ImageTable, m data.Image, limit int) ([]byte, error) {
	if m.Video == nil {
		file, err := pixels.ReadFile(m.Path)
		if err != nil {
			return nil, err
		}
		return thumbnail(file, limit)
	}
	n := len(m.Video.Indices)
	chosen := make([]int, min(n, stripFrames))
	for i := range chosen {
		chosen[i] = i * (n - 1) / (len(chosen) - 1)
	}
	frames, err := t.VideoFrames(m.FirstID, chosen...)
	if err != nil {
		return nil, err
	}
	for width := maxSide; ; width = max(width*2/3, minSide) {
		if strip := pixels.Strip(frames, width).JPEG(jpeg.DefaultQuality); len(strip) <= limit || width == minSide {
			return strip, nil
		}
	}
}

// thumbnail returns about the largest copy of an image that fits in limit bytes.
func thumbnail(file []byte, limit int) ([]byte, error) {
	for side := maxSide; ; side = max(side*2/3, minSide) {
		if small, err := pixels.Thumbnail(file, side); err != nil || len(small) <= limit || side == minSide {
			return small, err
		}
	}
}
