package samplelimit

import (
	"iter"
	"slices"
)

// maxCandidates bounds how far Choose looks beyond the prompts that it needs.
const maxCandidates = 1000

// Choose returns the first n candidates with distinct prompts and distinct expected answers, so that
// a model with one reply to everything stands out. If too few answers differ, it takes them in turn.
func Choose[T any](candidates iter.Seq[T], n int, identify func(T) (prompt, expected string)) []T {
	if n == 0 {
		return nil
	}
	var rounds [][]T // rounds[k] has the candidates whose answer occurred k times before
	prompts, answers := map[string]bool{}, map[string]int{}
	for c := range candidates {
		prompt, expected := identify(c)
		if prompts[prompt] {
			continue
		}
		k := answers[expected]
		prompts[prompt] = true
		answers[expected] = k + 1
		if k == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[k] = append(rounds[k], c)
		if len(rounds[0]) == n || len(prompts) == n+maxCandidates {
			break
		}
	}
	chosen := slices.Concat(rounds...)
	return slices.Clone(chosen[:min(n, len(chosen))])
}
