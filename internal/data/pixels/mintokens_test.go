package pixels

import "testing"

func TestMinTokensEnlargeSmallImages(t *testing.T) {
	p := Processor{PatchSize: 16, MergeSize: 2, MinPixels: 64 * 1024, MaxPixels: 1024 * 1024}
	for minTokens, want := range map[int]int{0: 64, 4: 4, 196: 196, 5000: 1024} {
		rows, columns, err := p.WithMinTokens(minTokens).Grid(32, 32)
		if err != nil || rows*columns != want {
			t.Errorf("a minimum of %d gave %d × %d tokens and %v, want %d", minTokens, rows, columns, err, want)
		}
	}
}
