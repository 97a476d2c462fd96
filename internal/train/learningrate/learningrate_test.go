package learningrate

import (
	"math"
	"math/rand/v2"
	"testing"
)

// The sweep's rates are a factor of 3 apart, and its steps had about 50,000 targets.
func TestPublishedSweep(t *testing.T) {
	for _, parameters := range []int64{4e9, 9e9, 27e9, 35e9} {
		lora, full := Supervised(Run{parameters, 780, 5e4, 32}), Supervised(Run{parameters, 780, 5e4, 0})
		if lora < 3e-4/math.Sqrt(3) || lora > 3e-4*math.Sqrt(3) || math.Abs(lora/full-10) > 1e-9 {
			t.Errorf("%d parameters: %g with LoRA and %g in full; want about 3e-4 and a tenth of it", parameters, lora, full)
		}
	}
}

func TestRateIsSmoothAndBounded(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	draw := func(low, high float64) float64 { return low * math.Pow(high/low, rng.Float64()) }
	for range 2000 {
		r := Run{int64(draw(1e5, 1e12)), int(draw(1, 1e6)), draw(1, 1e6), draw(1, 512)}
		rate := Supervised(r)
		if !(rate > 1e-5 && rate < 4e-3) {
			t.Fatalf("%+v: rate %g", r, rate)
		}
		larger := [4]Run{r, r, r, r}
		larger[0].Parameters += r.Parameters / 20
		larger[1].Steps += r.Steps/20 + 1
		larger[2].TargetsPerStep *= 1.05
		larger[3].LoRAAlpha *= 1.05
		for _, next := range larger {
			if got := Supervised(next); got > rate || got < 0.9*rate {
				t.Fatalf("the rate goes from %g for %+v to %g for %+v", rate, r, got, next)
			}
		}
	}
	if highest := Supervised(Run{4e9, 1, 1, 1}); highest > 1e-3 {
		t.Errorf("the highest rate for 4B is %g", highest)
	}
}

func TestGRPO(t *testing.T) {
	for _, c := range []struct{ parameters, alpha, want float64 }{
		{135e6, 0, 1e-5}, {1.5e9, 0, 2.5e-6}, {7e9, 0, 1e-6}, {70e9, 0, 1e-6}, {135e6, 32, 2e-4}, {8e9, 32, 2e-5}, {8e9, 128, 1e-5},
	} {
		if got := GRPO(int64(c.parameters), c.alpha); got != c.want {
			t.Errorf("%+v: got %g", c, got)
		}
	}
}

func TestText(t *testing.T) {
	for parameters, want := range map[int64]float64{135e6: 1e-4, 494e6: 6e-5, 1544e6: 2e-5, 7616e6: 1e-5} {
		if got := Text(parameters); got != want {
			t.Errorf("%d parameters: got %g, want %g", parameters, got, want)
		}
	}
}
