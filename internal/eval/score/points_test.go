package score

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestPointScores(t *testing.T) {
	const box, click = "[10, 20, 30, 40]", "click(start_box='<|box_start|>(20,30)<|box_end|>')"
	for _, c := range []struct {
		want, got string
		iou, hit  float64
	}{
		{box, click, 0, 1},
		{box, `{"x": 30, "y": 40}`, 0, 1},
		{box, "(31, 30)", 0, 0},
		{box, "(20, 30) or (50, 60)", 0, 0},
		{box, box, 1, 0},
		{`{"bbox_2d": [40, 30, 10, 9]}`, "(25, 20)", 0, 0},
		{click, click, 1, 0},
		{click, "(20, 30)", 1, 0},
		{click, "(21, 30)", 0, 0},
		{click, "(20, 30) or (50, 60)", 0.5, 0},
	} {
		want, got := Parse(c.want), Parse(c.got)
		if iou, hit := Overlap(want, got), Hit(want, got); iou != c.iou || hit != c.hit {
			t.Errorf("%s against %s: iou %g and point %g, want %g and %g", c.got, c.want, iou, hit, c.iou, c.hit)
		}
	}
	want := []Answer{Parse(box), Parse("[0, 0, 5, 5]"), Parse("[6, 6, 9, 9]"), Parse("[90, 90, 99, 99]"), Parse("none")}
	got, _ := ComparePoints(want, []Answer{Parse(click), Parse("(1, 1)"), Parse(click), Parse("no"), Parse(click)})
	if *got != (record.PointScore{Examples: 4, Predicted: 3, Hits: 2, Accuracy: 0.5, Baseline: 0.25}) {
		t.Errorf("got %+v", got)
	}
	if n := CountBoxAnswers([]Answer{Parse(click)}, true); n != 0 {
		t.Error("a click counts as a box")
	}
}
