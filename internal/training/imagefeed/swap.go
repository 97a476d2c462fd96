package imagefeed

import (
	"math/rand/v2"

	"github.com/gofsdp/gofsdp/data"
)

// swapped is a table in which each image has the pixels of another.
type swapped struct {
	*data.ImageTable
	partners map[int32]data.Image // by first id
}

// Swapped returns a table with the ids and sizes of t, which needs two images, but with other pixels for each.
// They are those of an image of the same size if there is one, and are otherwise stretched token by token.
func Swapped(t *data.ImageTable) Table {
	all, bySize := make([]data.Image, t.Len()), map[[2]int][]data.Image{}
	for i := range all {
		all[i] = t.At(i)
		size := [2]int{all[i].Rows, all[i].Columns}
		bySize[size] = append(bySize[size], all[i])
	}
	s := swapped{t, map[int32]data.Image{}}
	pair := func(images []data.Image) {
		for i, j := range partners(len(images)) {
			s.partners[images[i].FirstID] = images[j]
		}
	}
	pair(all)
	for _, images := range bySize {
		pair(images)
	}
	return s
}

// partners returns another index for each of n, or nil if there is no other. They are random with a fixed seed,
// because a fixed distance would pair equal answers in files that are sorted by answer or cycle through them.
func partners(n int) []int {
	if n < 2 {
		return nil
	}
	order, result := rand.New(rand.NewPCG(1, uint64(n))).Perm(n), make([]int, n)
	for k, i := range order {
		result[i] = order[(k+1)%n]
	}
	return result
}

func (s swapped) Patches(id int32, dst []float32) error {
	own, _ := s.Find(id)
	other, tokenLen := s.partners[own.FirstID], len(dst)/own.Tokens()
	src := make([]float32, other.Tokens()*tokenLen)
	if err := s.ImageTable.Patches(other.FirstID, src); err != nil {
		return err
	}
	for token := range own.Tokens() {
		row, column := token/own.Columns*other.Rows/own.Rows, token%own.Columns*other.Columns/own.Columns
		copy(dst[token*tokenLen:][:tokenLen], src[(row*other.Columns+column)*tokenLen:])
	}
	return nil
}
