package boxes

import "testing"

func TestBlockLayout(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"| name | x1 | y1 | x2 | y2 |\n|---|---|---|---|---|\n| cat | 0 | 0 | 20 | 10 |", "| name | x1 | y1 | x2 | y2 |"},
		{"| name | bbox |\n|---|---|\n| cat | [0, 0, 20, 10] |", ""},
		{"| film | box office |\n|---|---|\n| Up | 735 |", ""},
		{"- bbox:\n  - 0\n  - 4\n", "bbox:"},
		{"target_point:\n- 10\n- 20", "target_point:"},
		{"clickPosition:\r\n  - 10.5 # x\r\n  - -2\r\n", "clickPosition:"},
		{"polygon:\n- - 1\n  - 2\n- - 3\n  - 4", "polygon:"},
		{"bbox: [1, 2, 3, 4]\nyears:\n- 2019\n- 2020\nto:\n- 10\n- 20", "to:"},
		{"years:\n- 2019\n- 2020", ""},
		{"box_ids:\n- 1\n- 2", ""},
		{"Key points:\n- 1\n- 2 cats sleep", ""},
	} {
		if got := BlockLayout(c.text, Find(c.text)); got != c.want {
			t.Errorf("%q: got %q, want %q", c.text, got, c.want)
		}
	}
}

func TestKeyedShapesAreCoordinatesIfMostAnswersHaveThem(t *testing.T) {
	for text, want := range map[string]bool{
		`{"cat": [1, 2, 3, 4], "dog": [[5, 6, 7, 8]]}`: true,
		`{"nose": [1, 2], "left_eye": [3, 4]}`:         true,
		`{"cat": [1, 2, 3, 4], "years": [5, 6]}`:       false,
		`{"rgb": [1, 2, 3]}`:                           false,
	} {
		var c Convention
		shapes := Find(text)
		c.Add(shapes)
		if changed, ambiguous := c.Resolve(shapes); changed != want || ambiguous < 0 != want || shapes[0].IsCoordinate() != want {
			t.Errorf("%s: got %t, %d and %v", text, changed, ambiguous, shapes)
		}
	}
}
