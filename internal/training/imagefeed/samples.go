package imagefeed

import (
	"encoding/base64"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/dataformat/pixels"
	"github.com/gofsdp/gofsdp/record"
)

// These limits keep run.json small.
const (
	thumbnailSide = 240
	maxThumbnails = 4 // of a prompt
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

// Describe returns what a run's record keeps of a prompt's images, or nil if there are none.
func Describe(images []data.Image) *[]record.SampleImage {
	if len(images) == 0 {
		return nil
	}
	list := make([]record.SampleImage, len(images))
	for i, m := range images {
		if list[i].File = m.Path; i >= maxThumbnails {
			continue
		}
		file, err := pixels.ReadFile(m.Path)
		if err == nil {
			file, err = pixels.Thumbnail(file, thumbnailSide)
		}
		if err == nil { // encoding the image reports any error
			list[i].Thumbnail = base64.StdEncoding.EncodeToString(file)
		}
	}
	return &list
}
