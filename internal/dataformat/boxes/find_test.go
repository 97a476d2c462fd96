package boxes

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// notations have a point (X, Y), or a box from there to (U, V).
var notations = []string{
	`<tool_call>{"name": "use", "arguments": {"action": "click", "coordinate": [X, Y], "time": 2}}</tool_call>`,
	`[{"function": {"arguments": "{\"coordinate\": [X, Y]}"}}]`,
	"<parameter=coordinate>\n[X, Y]\n</parameter>",
	"<parameter=x>\nX\n</parameter>\n<parameter=y>\nY\n</parameter>",
	`<answer>[{'action': 'click', 'coordinate': [X, Y]}]</answer>`,
	"(X, Y)", "(X,Y)", "[X, Y]", "<answer>(X,Y)</answer>", "Step 2: click on it at (X,Y).",
	`{"x": X, "y": Y}`, `{'y': Y, 'x': X}`, "pyautogui.click(x=X, y=Y, clicks=2)", "click(X, Y)",
	"click(start_box='<|box_start|>(X,Y)<|box_end|>')", "click(start_box='(X,Y)')", "<point>X Y</point>", "CLICK <point>[[X,Y]]</point>",
	`<points x1="X" y1="Y" alt="3 cats">`, `{"point_2d": [X, Y], "size": [800, 600]}`,
	`<p data-bbox="X Y U V">1,200</p>`, "<answer>[X, Y, U, V]</answer>", "<box>(X,Y),(U,V)</box>", "<X, Y, U, V>",
	"{\"bbox_2d\": [\n  X,\n  Y,\n  U,\n  V\n]}", `{"boxes": [[X, Y, U, V]]}`,
}

func TestNotationsAreParsedAndConverted(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, notation := range notations {
		write := func(x, y, u, v int) string {
			return strings.NewReplacer("X", fmt.Sprint(x), "Y", fmt.Sprint(y), "U", fmt.Sprint(u), "V", fmt.Sprint(v)).Replace(notation)
		}
		for range 50 {
			x, y := random.IntN(1100), random.IntN(600)
			text := write(2*x, 4*y, 2*x+20, 4*y+20)
			if got, want := (Scale{0.5, 0.25}).Rewrite(text, Find(text)), write(x, y, x+10, y+5); got != want {
				t.Fatalf("%s became %s, want %s", text, got, want)
			}
			boxes, points := Parse(text)
			if strings.Contains(notation, "U") {
				if len(boxes) != 1 || points != nil || boxes[0].Area() != 400 {
					t.Fatalf("%s has %v and %v", text, boxes, points)
				}
			} else if boxes != nil || !slices.Equal(points, []Point{{"", float64(2 * x), float64(4 * y)}}) {
				t.Fatalf("%s has %v and %v", text, boxes, points)
			}
		}
	}
}

func TestOtherNumbersAreNoCoordinates(t *testing.T) {
	for _, text := range []string{
		"The net loss was (1,500) in 2024.", "$(1,500)", "(1,050)", "Total: (12, 50)", "Tax (1,234.56)", "<td>(1,500)</td>", "1,500", "(1,234,567)",
		"March 3, 2024", "It grew in [2019, 2020].", "Issued (12, 2024)", "(2024, 3, 15)", "12/03/2018 10:30",
		`{"total": "1,500", "date": "12 03", "years": [2019, 2020], "items": [[1, 2], [3, 4]]}`,
		"So x = 3, y = 4.", "rgba(1, 2, 3, 4)", "The screen's resolution is (1080, 2400).", `{"width": 800, "height": 600}`, `[{"x": 1}, {"y": 2}]`,
	} {
		if shapes := Find(text); shapes != nil {
			t.Errorf("%s has %v", text, shapes)
		}
	}
}

func TestThinBoxKeepsItsArea(t *testing.T) {
	const text = "[106, 10, 109, 50]"
	if got := (Scale{0.1, 0.1}).Rewrite(text, Find(text)); got != "[10, 1, 11, 5]" {
		t.Errorf("got %s", got)
	}
}

func FuzzRewriteChangesOnlyNumbers(f *testing.F) {
	for _, notation := range notations {
		f.Add(strings.NewReplacer("X", "1", "Y", "2.5", "U", "30", "V", "4e1").Replace(notation))
	}
	numeric := regexp.MustCompile(`[-+\d.eE]`)
	f.Fuzz(func(t *testing.T, text string) {
		Parse(text)
		if got := (Scale{2, 3}).Rewrite(text, Find(text)); numeric.ReplaceAllString(got, "") != numeric.ReplaceAllString(text, "") {
			t.Errorf("%q became %q", text, got)
		}
	})
}
