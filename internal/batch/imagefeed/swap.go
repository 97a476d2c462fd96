package imagefeed

import (
	"fmt"
	"math/rand/v2"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// swapped is a table in which some images have the pixels of others.
type swapped struct {
	*data.ImageTable
	processor pixels.Processor
	partners  map[int32]data.Image // by first id
}

// SwapRounds returns the number of partners that each of n images gets. A partner with the same answer
// shows nothing, so few images need several.
func SwapRounds(n int) int {
	const enoughPairs, maxRounds = 96, 6
	return min((enoughPairs+n-1)/n, maxRounds, n-1)
}

// Swapped returns a table with the ids and sizes of t, in which each of images has the pixels of another of
// them, stretched to its size. round counts from 0 to SwapRounds.
func Swapped(t *data.ImageTable, p pixels.Processor, images []data.Image, round int) Table {
	s := swapped{t, p, map[int32]data.Image{}}
	for i, j := range partners(len(images), round) {
		s.partners[images[i].FirstID] = images[j]
	}
	return s
}

// partners returns another index for each of n, and a new one in each round. They are random with a fixed seed,
// because a fixed distance would pair equal answers in files that are sorted by answer or cycle through them.
func partners(n, round int) []int {
	order, result := rand.New(rand.NewPCG(1, uint64(n))).Perm(n), make([]int, n)
	for k, i := range order {
		result[i] = order[(k+1+round)%n]
	}
	return result
}

func (s swapped) Patches(id int32, dst []float32) error {
	own, _ := s.Find(id)
	other, ok := s.partners[own.FirstID]
	if !ok {
		return s.ImageTable.Patches(id, dst)
	}
	if other.Video != nil { // its pair at the same share of the duration
		pair := pairOf(own, id) * (len(other.Video.Indices) / 2) / (own.Tokens() / (own.Rows * own.Columns))
		frames, err := s.ImageTable.VideoFrames(other.FirstID, 2*pair, 2*pair+1)
		if err != nil {
			return err
		}
		side := s.processor.PatchSize * s.processor.MergeSize
		width, height := own.Columns*side, own.Rows*side
		s.processor.PairPatches(dst, frames[0].Resized(width, height), frames[1].Resized(width, height))
		return nil
	}
	file, err := pixels.ReadFile(other.Path)
	if err != nil {
		return err
	}
	if err := s.processor.PatchesIn(dst, file, own.Rows, own.Columns); err != nil {
		return fmt.Errorf("%s: %w", other.Path, err)
	}
	return nil
}
