package data

import (
	"crypto/sha256"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/sample"
)

func TestRunVerifiesTheImagesThatAnEstimateSkipped(t *testing.T) {
	o := imageOptions(t)
	cut := testImages["D.png"][:len(testImages["D.png"])-20]
	for sha256.Sum256([]byte(cut))[0]%sampledShare == 0 {
		cut = cut[:len(cut)-1]
	}
	estimate := sample.With(t.Context(), sample.New(t.Context(), 1, nil))
	defer func(pixels int64) { sampledPixels = pixels }(sampledPixels)
	for _, prompts := range []bool{false, true} {
		s := imageSettings(t, o, "a.jsonl", imageRow(`["A.png"]`, "<image>q", "a")+imageRow(`["cut.png"]`, "<image>r", "b"))
		s.SequenceLength = 256
		if prompts {
			s = s.ForPrompts(8, "auto")
		}
		writeBeside(t, s, "cut.png", cut)
		sampledPixels = 1e6
		_, err := Open(estimate, s, o)
		wantError(t, err, "cut.png", "damaged")

		sampledPixels = 0
		d, err := Open(estimate, s, o)
		must(t, err)
		if notes := d.BadRowNotes(); len(notes) != 1 || !strings.Contains(notes[0], "only a sample") {
			t.Errorf("the estimate has the notes %q", notes)
		}
		must(t, d.Close())
		_, err = Open(t.Context(), s, o) // the cache has the estimate's tokens
		wantError(t, err, "cut.png", "damaged")
	}
}

func TestCacheHitNamesTheDamagedImage(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`["A.png"]`, "<image>q", "a")+imageRow(`["cut.png"]`, "<image>r", "b"))
	s.SequenceLength, s.BadRows = 256, skipBadRows
	writeBeside(t, s, "cut.png", testImages["D.png"][:len(testImages["D.png"])-20])
	for _, cached := range []bool{false, true} {
		if d, log := openLogged(t, s, o); d.Stats.Cached != cached || !strings.Contains(log, `a.jsonl:2: image "cut.png"`) {
			t.Errorf("cached is %t, want %t; logged:\n%s", d.Stats.Cached, cached, log)
		}
	}
}
