package pack

import (
	"math"
	"math/rand/v2"
	"testing"
)

func TestPaddingIsUnderFivePercent(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct{ capacity, base, spread int }{
		{64, 8, 12}, {128, 8, 12}, {192, 38, 12}, {256, 38, 12}, {512, 38, 12}, {1024, 50, 3}, {512, 2, 150}, {4096, 20, 300},
	} {
		queue := make([]int32, 3000)
		counts := make([]int, c.capacity+1)
		tokens := 0
		for i := range queue {
			n := min(c.capacity, c.base+int(float64(c.spread)*math.Exp(r.NormFloat64()/2)))
			queue[i] = int32(n)
			counts[n] = counts[n] + 1
			tokens = tokens + n
		}
		_, bounds := planPacks(queue, counts, c.capacity)
		if padding := 1 - float64(tokens)/float64((len(bounds)-1)*c.capacity); padding < 0 || padding >= 0.05 {
			t.Errorf("%+v: %.1f%% padding", c, 100*padding)
		}
	}
}
