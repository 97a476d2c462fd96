package data

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// openImageRows opens 40 rows, beside the images 0.png to 39.png and a damaged cut.png, and returns the log.
func openImageRows(t *testing.T, row func(i int) string, edit func(*Settings)) (*Data, string) {
	t.Helper()
	var content, log strings.Builder
	for i := range 40 {
		content.WriteString(row(i))
	}
	o := imageOptions(t)
	o.Log = func(format string, args ...any) { fmt.Fprintf(&log, format+"\n", args...) }
	s := imageSettings(t, o, "a.jsonl", content.String())
	for i := range 40 {
		writeBeside(t, s, fmt.Sprint(i, ".png"), string(hubmodel.PNG(8, 8, uint64(i))))
	}
	writeBeside(t, s, "cut.png", testImages["D.png"][:100])
	s.Holdout = 0.3
	s.HoldoutBy = HoldoutByPrompt
	s.Images.Column = "images"
	s.SequenceLength = 256
	edit(&s)
	d, err := Open(t.Context(), s, o)
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	return d, log.String()
}

func TestSharedImagesInSplits(t *testing.T) {
	testtier.Long(t)
	for name, c := range map[string]struct {
		images func(i int) string
		leaks  bool
	}{
		"pages":     {func(i int) string { return fmt.Sprintf(`["%d.png", "%d.png"]`, i, (i+1)%40) }, true},
		"a legend":  {func(i int) string { return fmt.Sprintf(`["C.png", "%d.png"]`, i) }, false},
		"one image": {func(int) string { return `["A.png"]` }, true},
	} {
		for _, completion := range []int{0, 8} {
			d, log := openImageRows(t, func(i int) string {
				return imageRow(c.images(i), fmt.Sprint("q", i), "a")
			}, func(s *Settings) { s.CompletionLength = completion })
			held := d.HeldOut.Documents()
			if d.Prompts != nil {
				held = len(d.Prompts.HeldOut)
			}
			if held < 4 || held > 20 || strings.Contains(log, "an image is trained on") != c.leaks {
				t.Errorf("%s, %d: %d rows are held out, with:\n%s", name, completion, held, log)
			}
		}
	}
}

func TestImagesOfSkippedRowsAreNotCounted(t *testing.T) {
	row := func(i int) string {
		return imageRow([]string{`["B.png", "cut.png"]`, `["A.png"]`}[min(i, 1)], fmt.Sprint("q", i), "a")
	}
	d, log := openImageRows(t, row, func(s *Settings) { s.BadRows = skipBadRows })
	if d.Images.Len() != 1 || d.Stats.Images != 1 || !strings.HasSuffix(d.Images.At(0).Path, "A.png") {
		t.Errorf("got %d images, with:\n%s", d.Images.Len(), log)
	}
}

func TestImageWarnings(t *testing.T) {
	for want, row := range map[string]string{
		`set data.images.column to "id"`: withColumns(turnsRow("q", "a"), `"id": "A.png"`),
		"such as 1560 in":                imageRow(`["A.png"]`, "<image>q", "<box>(1,2),(3,1560)</box>"),
	} {
		_, log := openImageRows(t, func(int) string { return row }, func(s *Settings) {
			s.Images.Column = ""
			s.Allow = []string{AllowUnusedData}
		})
		if !strings.Contains(log, want) {
			t.Errorf("the log lacks %q:\n%s", want, log)
		}
	}
}
