package imagefeed

import "testing"

func TestPartnersHaveOtherAnswers(t *testing.T) {
	const classes = 4
	for _, n := range []int{80, 200, 1000} {
		var cycling, sorted int
		for i, j := range partners(n, 0) {
			if i == j {
				t.Errorf("image %d of %d is its own partner", i, n)
			}
			if i%classes == j%classes {
				cycling++
			}
			if i*classes/n == j*classes/n {
				sorted++
			}
		}
		if 2*max(cycling, sorted) > n {
			t.Errorf("of %d images, %d keep their answer if the answers cycle, and %d if they are sorted", n, cycling, sorted)
		}
	}
}
