package imagefeed

import (
	"iter"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/imageid"
)

// maxBatchesAhead bounds how far Announce reads where images are rare.
const maxBatchesAhead = 2 * imageid.Ahead

// Announce keeps the queue of an engine's images full. A loop calls it before each batch, with the token ids of
// that batch and of those after it. It reads none if the plan has no images.
func Announce(e *fsdp.Engine, batches iter.Seq[[]int32]) {
	if e.Plan.Images.MaxTokens == 0 {
		return
	}
	var announced []int32
	lastBatch := map[int32]int{} // by image, counted from 1
	wholes := map[int32]bool{}   // a video counts once
	read, wanted := 0, 0
	for ids := range batches {
		read++
		for image := range imageid.Runs(ids, e.Plan.Model.Vocab) {
			if lastBatch[image[0]] < read { // a batch encodes each image once
				announced = append(announced, image...)
			}
			lastBatch[image[0]], wholes[e.WholeID(image[0])] = read, true
		}
		if read == 1 {
			wanted = len(wholes) + imageid.Ahead
		}
		if len(wholes) >= wanted || read > maxBatchesAhead {
			break
		}
	}
	e.PrefetchImages(announced)
}

// Batches yields the token ids of the batches from first up to end, for Announce.
func Batches(first, end int, ids func(batch int) []int32) iter.Seq[[]int32] {
	return func(yield func([]int32) bool) {
		for i := first; i < end; i++ {
			if !yield(ids(i)) {
				return
			}
		}
	}
}
