package generalprompts

import (
	"slices"
	"testing"
)

func TestPromptsAreDistinct(t *testing.T) {
	all := slices.Sorted(slices.Values(slices.Concat(Probes(), Replay())))
	if n := len(slices.Compact(all)); n != 30+137 {
		t.Errorf("got %d distinct prompts", n)
	}
}
