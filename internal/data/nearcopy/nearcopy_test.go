package nearcopy

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestFilledTemplatesAreNoCopies(t *testing.T) {
	var random *rand.Rand
	oneValue := func(words []int, n int) string { return fmt.Sprint(words, " item", n) }
	augment := func(words []int, _ int) string {
		words = slices.Clone(words)
		words[random.IntN(len(words))] = random.IntN(1000)
		return fmt.Sprint(words)
	}
	for name, c := range map[string]struct {
		sentences int
		vary      func(words []int, n int) string
		areCopies bool
	}{
		"few templates":  {6, oneValue, false},
		"more templates": {40, oneValue, false},
		"two values":     {10, func(words []int, n int) string { return fmt.Sprint(oneValue(words, n), " on day", random.IntN(30)) }, false},
		"numbers":        {6, func(words []int, _ int) string { return fmt.Sprint(words, 1000+random.IntN(1e6)) }, false},
		"one typo":       {20, func(words []int, _ int) string { return fmt.Sprint(words, " typo", random.IntN(1e6)) }, true},
		"few originals":  {6, augment, true},
		"many originals": {200, augment, true},
		"added words":    {200, oneValue, true},
	} {
		random = rand.New(rand.NewPCG(1, 2))
		var index Index
		var evaluated []Row
		for i := range c.sentences {
			words := random.Perm(1000)[:8]
			for n := range 12 {
				row := NewRow(c.vary(words, (n+i)%12), fmt.Sprint([]string{"Class", "class"}[min(n/2, 1)], i%3))
				if n < 2 {
					evaluated = append(evaluated, row)
				} else {
					index.Add(row)
				}
			}
		}
		if got := len(index.Copies(evaluated)); c.areCopies && got != len(evaluated) || !c.areCopies && got != 0 {
			t.Errorf("%s: %d of %d rows are copies", name, got, len(evaluated))
		}
	}
}
