package score

import (
	"math/rand/v2"
	"strings"
	"testing"
)

// Searching between boundaries must find what searching all of the text finds.
func TestLastNumberBoundaries(t *testing.T) {
	pieces := strings.Fields(`1 25 000 . , / - − + * × x e 10^ ^2 ^ { } ( \frac \sqrt \times \, \! $ = : cm feet negative is a b 个 é`)
	pieces = append(pieces, " ", " ", " ", " ", "\n", "\u3000", "\u00a0", "\xe4")
	r := rand.New(rand.NewPCG(1, 2))
	for range 20000 {
		var text string
		for range r.IntN(16) {
			text += pieces[r.IntN(len(pieces))]
		}
		wantStart, wantEnd := 0, 0
		for _, m := range numberInText.FindAllStringSubmatchIndex(text, -1) {
			if m[2] >= 0 {
				wantStart, wantEnd = m[2], m[3]
			}
		}
		if start, end := findLastNumber(text); start != wantStart || end != wantEnd {
			t.Fatalf("%q: found [%d, %d), want [%d, %d)", text, start, end, wantStart, wantEnd)
		}
		tail := numberContext(text)
		if partBefore.FindString(tail) != partBefore.FindString(text) || signBefore.FindString(tail) != signBefore.FindString(text) {
			t.Fatalf("%q: its end %q is another context for a number", text, tail)
		}
	}
}
