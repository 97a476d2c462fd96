package data

import (
	"crypto/sha256"
	"fmt"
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
		if notes := d.BadRowNotes(); !d.HasUncheckedImages() || len(notes) != 1 || !strings.Contains(notes[0], "only a sample") {
			t.Errorf("the estimate has the notes %q", notes)
		}
		must(t, d.Close())
		_, err = Open(t.Context(), s, o) // the cache has the estimate's tokens
		wantError(t, err, "cut.png", "damaged")
	}
}

func TestEveryDamagedImageIsNamedAtItsCurrentLine(t *testing.T) {
	o := imageOptions(t)
	rows := func(names ...string) (all string) {
		for _, name := range names {
			all += imageRow(`["`+name+`.png"]`, "<image>"+name, "a")
		}
		return all
	}
	for _, prompts := range []bool{false, true} {
		s := imageSettings(t, o, "a.jsonl", rows("missing", "absent", "A", "cut", "short"))
		s.SequenceLength, s.BadRows = 256, skipBadRows
		if prompts {
			s = s.ForPrompts(8, "auto")
		}
		writeBeside(t, s, "cut.png", testImages["D.png"][:len(testImages["D.png"])-20])
		writeBeside(t, s, "short.png", testImages["D.png"][:len(testImages["D.png"])-21])
		check := func(cached bool, lines map[string]int) {
			t.Helper()
			d, log := openLogged(t, s, o)
			for name, line := range lines {
				if d.Stats.Cached != cached || !strings.Contains(log, fmt.Sprintf(`a.jsonl:%d: image "%s.png"`, line, name)) {
					t.Errorf("%s: cached is %t, want %t; logged:\n%s", name, d.Stats.Cached, cached, log)
				}
			}
		}
		check(false, map[string]int{"missing": 1, "absent": 2, "cut": 4, "short": 5})
		if !prompts {
			d, _ := openLogged(t, s, o)
			var histogram strings.Builder
			d.File.WriteHistogram(&histogram)
			if strings.Contains(histogram.String(), "min 1,") {
				t.Errorf("the lengths count the skipped rows:%s", &histogram)
			}
		}
		check(true, map[string]int{"missing": 1, "absent": 2, "cut": 4, "short": 5})
		writeBeside(t, s, "a.jsonl", rows("A", "cut", "short"))
		check(false, map[string]int{"cut": 2, "short": 3})
	}
}

func TestImageSampleFollowsTheOrderOfRows(t *testing.T) {
	table := (&ImageTable{}).withSampleOf(sample.With(t.Context(), sample.New(t.Context(), 1, nil)))
	var files [2]imageFile
	for i := range files {
		files[i].Width, files[i].Height, files[i].Hash[0] = int(sampledPixels), 1, 1
		table.chooseSample(&document{images: []rowImage{{imageFile: &files[i]}}})
	}
	if table.sample.includes(&files[1]) || !table.sample.includes(&files[0]) {
		t.Error("the sample has the image that a worker reached first")
	}
}

func TestDamagedImageOfATaskIsFoundBeforeTraining(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`["A.png"]`, "<image>q", "a"))
	s.BadRows = skipBadRows
	task := imageSettings(t, o, "task.jsonl", imageRow(`["cut.png"]`, "<image>r", "b"))
	writeBeside(t, task, "cut.png", testImages["D.png"][:len(testImages["D.png"])-20])
	o.Task.Path = task.Path
	_, err := Open(sample.With(t.Context(), sample.New(t.Context(), 1, nil)), s, o)
	wantError(t, err, "train.task.path: ", "cut.png", "damaged")
	wantError(t, questionsError(t, task, o), "cut.png", "damaged")
}
