package preflight

import (
	"strings"
	"testing"
)

func TestLengthRemedyLowersEachKeyThatExceedsIt(t *testing.T) {
	for lengths, want := range map[[2]int]string{
		{2048, 0}:    "data.sequence_length=768",
		{2048, 2048}: "data.sequence_length=768 data.max_sequence_length=768",
		{64, 1024}:   "data.max_sequence_length=768",
	} {
		var r Report
		r.written.Data.SequenceLength = lengths[0]
		r.written.Data.MaxSequenceLength = lengths[1]
		if got := strings.Join(r.limitLength(768), " "); got != want {
			t.Errorf("%v: got %q, want %q", lengths, got, want)
		}
	}
}
