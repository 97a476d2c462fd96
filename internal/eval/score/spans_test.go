package score

import (
	"math"
	"testing"
)

func parseEach(texts ...string) (answers []Answer) {
	for _, text := range texts {
		answers = append(answers, Parse(text))
	}
	return answers
}

func TestSpanOverlap(t *testing.T) {
	for reply, want := range map[string]float64{
		"[2, 9]": 0.875, "2, 9": 0.875, "2.0-9.0": 0.875, "It happens from 2 s to 9 seconds.": 0.875, "0:02 - 0:09": 0.875,
		`{"start_time": 2, "end_time": 9}`: 0.875, "<answer>2 to 9</answer>": 0.875, "between <2.0 seconds> and <9.0 seconds>": 0.875,
		`["00:02", "01:06"]`: 0.125, "[[2, 4], [8, 10]]": 0.5, "[2, 10], [2, 10]": 1, "[0, 2], [2, 10], [10, 16]": 0.5,
		"[10, 2]": 0, "[20, 30]": 0, "I cannot tell.": 0, `{"point_2d": [2, 10]}`: 0,
	} {
		if got := SpanOverlap(Parse("[2, 10]"), Parse(reply)); math.Abs(got-want) > 1e-12 {
			t.Errorf("%s earns %v, want %v", reply, got, want)
		}
	}
}

func TestSpanOverlapComparesLabels(t *testing.T) {
	const expected = `[{"start": 0, "end": 2, "label": "run"}, {"start": 2, "end": 8, "label": "jump"}]`
	for reply, want := range map[string]float64{
		expected: 1, `[{"start": 0, "end": 8, "label": "sleep"}]`: 0, `[{"start": 0, "end": 8, "label": "jump"}]`: 0.6, "[0, 8]": 0,
	} {
		if got := SpanOverlap(Parse(expected), Parse(reply)); math.Abs(got-want) > 1e-12 {
			t.Errorf("%s earns %v, want %v", reply, got, want)
		}
	}
	if !AreSpans(parseEach(expected)) || AreSpans(parseEach("0 - 3 seconds, he enters.\n3 - 8 seconds, he sits down.")) {
		t.Error("labelled spans are scored by overlap, and captioned chapters as text")
	}
}

func TestPointsAndLabelsAreNotSpans(t *testing.T) {
	if !AreSpans(parseEach("[2, 10]", "13.4-28.1", "never")) {
		t.Error("spans are not recognized")
	}
	if !AreSpans(parseEach("从12秒到30秒", "2至10秒")) {
		t.Error("spans in Chinese are not recognized")
	}
	for _, others := range [][]Answer{parseEach("(20, 500)", "(700, 30)", "(4, 9)"), parseEach("left", "2-3 people", "up")} {
		if AreSpans(others) {
			t.Errorf("%v are taken for spans", others)
		}
	}
}

func TestCompareSpans(t *testing.T) {
	s, _ := CompareSpans(parseEach("0-10", "10-20", "20-30", "30-40"), parseEach("0-7", "10-15", "20-23", "none"))
	if math.Abs(s.MeanIoU-0.375) > 1e-12 || s.Recall30 != 0.75 || s.Recall50 != 0.5 || s.Recall70 != 0.25 || s.Baseline != 0.25 {
		t.Errorf("got %+v", s)
	}
}
