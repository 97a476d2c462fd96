package score

// BestConstant returns how many of the expected answers the best constant reply matches.
func BestConstant(want []Answer) (best int) {
	matches := map[string]int{}
	for _, w := range want {
		accepted := map[string]bool{w.Key(): true}
		for _, alias := range w.aliases {
			accepted[alias.Key()] = true
		}
		for key := range accepted {
			matches[key]++
			best = max(best, matches[key])
		}
	}
	return best
}
