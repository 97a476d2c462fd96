package history

import (
	"bytes"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/splitmix"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func setOf(first, end uint64) *Set {
	s := &Set{}
	for i := first; i < end; i++ {
		s.Add(splitmix.Mix(i))
	}
	return s
}

func found(s *Set, first, end uint64) (n uint64) {
	for i := first; i < end; i++ {
		if s.Has(splitmix.Mix(i)) {
			n++
		}
	}
	return n
}

func TestUnionSurvivesItsFile(t *testing.T) {
	content := Union(setOf(50, 200), nil, setOf(0, 100)).Encode()
	if !bytes.Equal(content, setOf(0, 200).Encode()) {
		t.Error("the file depends on the order of the keys")
	}
	s, err := Parse(content)
	if err != nil || found(s, 0, 200) != 200 || found(s, 200, 1000) != 0 {
		t.Errorf("the parsed set differs: %v", err)
	}
	for _, at := range []int{0, len(content) / 2, len(content) - 1} {
		flipped := slices.Clone(content)
		flipped[at]++
		for _, damaged := range [][]byte{flipped, content[:at]} {
			if _, err := Parse(damaged); err == nil {
				t.Errorf("damage at byte %d was accepted", at)
			}
		}
	}
	if keys := []uint64{1<<63 + 1, 7}; !Of(Format(keys)).Has(keys[0]) {
		t.Error("a key is lost as text")
	}
}

// A corpus of 100 GB has about 25 million documents of 4 kB.
func TestLargeSetIsBounded(t *testing.T) {
	testtier.Full(t)
	const n, probes = 25_000_000, 100_000
	content := Union(setOf(0, 10), setOf(10, n)).Encode()
	s, err := Parse(content)
	if err != nil || len(content) > 49<<20 {
		t.Fatalf("%d bytes: %v", len(content), err)
	}
	if found(s, 0, probes) != probes || found(s, n-probes, n) != probes {
		t.Error("a key is lost")
	}
	if wrong := found(s, n, n+probes); wrong > probes/100 {
		t.Errorf("%d of %d new keys are found", wrong, probes)
	}
}
