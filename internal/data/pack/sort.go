package pack

// countingSort returns items in stable order of a small non-negative key.
func countingSort(items []int32, key func(item int32) int32) []int32 {
	var counts []int
	for _, item := range items {
		k := int(key(item))
		if k >= len(counts) {
			counts = append(counts, make([]int, k+1-len(counts))...)
		}
		counts[k]++
	}
	sorted, next := make([]int32, len(items)), offsets(counts)
	for _, item := range items {
		k := key(item)
		sorted[next[k]] = item
		next[k]++
	}
	return sorted
}

// offsets returns the index at which each key starts in sorted order.
func offsets(counts []int) []int {
	starts := make([]int, len(counts))
	for k := 1; k < len(counts); k++ {
		starts[k] = starts[k-1] + counts[k-1]
	}
	return starts
}
