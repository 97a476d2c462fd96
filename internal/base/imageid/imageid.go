// Package imageid tells the tokens of images from those of text.
package imageid

import "iter"

// Is reports whether a token belongs to an image. Those have the ids from the model's vocabulary size up.
func Is(id int32, vocab int) bool { return int(id) >= vocab }

// Ahead is the number of images that a loop announces beyond those of its current batch. A GPU's rank has
// about as many cores to decode them.
const Ahead = 10

// Runs yields the runs of consecutive image ids. Chat templates put text between images, so each run is one image.
func Runs(ids []int32, vocab int) iter.Seq[[]int32] {
	return func(yield func([]int32) bool) {
		for start, end := 0, 0; start < len(ids); start = end {
			end++
			if !Is(ids[start], vocab) {
				continue
			}
			for end < len(ids) && ids[end] == ids[end-1]+1 {
				end++
			}
			if !yield(ids[start:end]) {
				return
			}
		}
	}
}
