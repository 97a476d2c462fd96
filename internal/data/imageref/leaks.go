package imageref

import (
	"crypto/sha256"
	"slices"
)

// isNearlyAll reports whether n is more than four fifths of the rows.
func isNearlyAll(n, rows int) bool { return n > 1 && 5*n > 4*rows }

// Common returns the hash of the images that nearly all rows have, or 0. Keeping those rows
// together would leave one split almost empty.
func Common(rowsByImages map[uint64]int, rows int) uint64 {
	for images, n := range rowsByImages {
		if isNearlyAll(n, rows) {
			return images
		}
	}
	return 0
}

// Hash identifies an image by its content.
type Hash = [sha256.Size]byte

// Leaks finds the held-out rows that show an image of a training row.
type Leaks struct {
	trained     map[Hash]int // rows
	trainedRows int
	held        [][]Hash
}

// Add counts the images of a row.
func (l *Leaks) Add(hashes []Hash, held bool) {
	switch {
	case hashes == nil:
	case held:
		l.held = append(l.held, hashes)
	default:
		l.trainedRows++
		if l.trained == nil {
			l.trained = map[Hash]int{}
		}
		for _, h := range hashes {
			l.trained[h]++
		}
	}
}

// Count returns those rows, and the held-out rows with any image. It ignores an image that nearly all rows have beside their
// own, such as a legend.
func (l *Leaks) Count() (leaked, held int) {
	for _, images := range l.held {
		if own := l.own(images); len(own) == 0 || slices.ContainsFunc(own, func(h Hash) bool { return l.trained[h] > 0 }) {
			leaked++
		}
	}
	return leaked, len(l.held)
}

func (l *Leaks) own(images []Hash) []Hash {
	return slices.DeleteFunc(slices.Clone(images), func(h Hash) bool { return isNearlyAll(l.trained[h], l.trainedRows) })
}

// Recombined counts the held-out rows with several images, of which none is new. No split by rows can avoid those.
func (l *Leaks) Recombined() (rows int) {
	for _, images := range l.held {
		if own := l.own(images); len(own) > 1 && !slices.ContainsFunc(own, func(h Hash) bool { return l.trained[h] == 0 }) {
			rows++
		}
	}
	return rows
}
