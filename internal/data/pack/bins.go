package pack

import "slices"

// planPacks arranges examples in packs of the given capacity. queue holds their
// lengths in random order, and counts is its histogram. Pack k gets the lengths
// slots[bounds[k]:bounds[k+1]].
//
// A pack starts with the longest remaining example, continues with random ones,
// and ends with those that fill it best. Best-fit decreasing would put examples
// of similar length, and so of similar content, into the same step.
func planPacks(queue []int32, counts []int, capacity int) (slots, bounds []int32) {
	b := binPacker{queue: queue, left: slices.Clone(counts), taken: make([]int, len(counts)), slots: make([]int32, 0, len(queue))}
	for n, count := range counts {
		b.tokens += n * count
		if count > 0 {
			b.lengths = append(b.lengths, n)
		}
	}
	bounds = []int32{0}
	for len(b.lengths) > 0 {
		mean := b.tokens / (len(queue) - len(b.slots))
		b.room = capacity
		b.take(b.lengths[len(b.lengths)-1])
		for len(b.lengths) > 0 && b.lengths[0] <= b.room {
			// Stop drawing at random while about two examples still fit.
			if n := b.peek(); b.room-n >= 3*mean/2 {
				b.take(n)
			} else {
				b.take(b.bestFit())
			}
		}
		bounds = append(bounds, int32(len(b.slots)))
	}
	return b.slots, bounds
}

type binPacker struct {
	queue   []int32
	left    []int // unplaced examples by length
	taken   []int // placed examples that are still in queue, by length
	lengths []int // ascending lengths with left > 0
	tokens  int   // of the unplaced examples
	room    int   // in the current pack
	slots   []int32
}

// peek returns the length of the first unplaced example in the queue.
func (b *binPacker) peek() int {
	for b.taken[b.queue[0]] > 0 {
		b.taken[b.queue[0]]--
		b.queue = b.queue[1:]
	}
	return int(b.queue[0])
}

func (b *binPacker) take(n int) {
	b.slots = append(b.slots, int32(n))
	b.room = b.room - n
	b.tokens = b.tokens - n
	b.taken[n]++
	if b.left[n]--; b.left[n] == 0 {
		i, _ := slices.BinarySearch(b.lengths, n)
		b.lengths = slices.Delete(b.lengths, i, i+1)
	}
}

// bestFit finds the one or two examples that leave the least room and returns
// the longer length. Ties go to the most plentiful lengths.
func (b *binPacker) bestFit() int {
	end, _ := slices.BinarySearch(b.lengths, b.room+1)
	best := b.lengths[end-1]
	bestSum, bestSupply := best, len(b.queue)
	for i, j := 0, end-1; i < j || i == j && b.left[b.lengths[i]] > 1; {
		short, long := b.lengths[i], b.lengths[j]
		sum, supply := short+long, min(b.left[short], b.left[long])
		if sum > b.room {
			j--
			continue
		}
		if sum > bestSum || sum == bestSum && supply > bestSupply {
			best = long
			bestSum = sum
			bestSupply = supply
		}
		i++
	}
	return best
}
