package score

import "testing"

func TestBestConstant(t *testing.T) {
	list := func(a, b string) Answer { return Parse(a + "|" + b).WithAliases([]Answer{Parse(a), Parse(b)}) }
	for want, answers := range map[int][]Answer{
		0: nil,
		1: {Parse("a"), list("b", "b")},
		2: {Parse("0.5").ByValue(), Parse("1/2").ByValue(), Parse("2").ByValue()},
		3: {list("Rome", "Roma"), list("Italy", "Rome"), Parse("Rome"), Parse("Oslo")},
	} {
		if got := BestConstant(answers); got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	}
}
