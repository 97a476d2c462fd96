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
	"Answer: (X,Y)", "**Answer:** (X,Y)", "The answer is (X,Y).", `\boxed{(X,Y)}`, "```json\n[X, Y]\n```", "点击（X，Y）", `"(X,Y)"`,
	"cat: [X,Y,U,V]", `It's a cat[X,Y,U,V] on a 27" screen.`, "<box><X><Y><U><V></box>", "<|det|>[[X, Y, U, V]]<|/det|>",
	`TYPE:(X,Y,"[12, 15]")`, "SELECT:(X,Y,Row [1, 2, 3, 4])", "TYPE:(X,Y,2024)", "<answer>CLICK:(X,Y)</answer>", "LONG_PRESS (X, Y)",
	"pyautogui.click(X, Y, clicks=2)", "pyautogui.moveTo(X, Y, 0.5)", "pyautogui.click(X, Y, 2, 0.25)", `{"action": "tap(X, Y)"}`,
	`{"to": [X, Y]}`, `{"point": ["X", "Y"]}`, `{"start_x": "X", "start_y": "Y"}`, "<x>X</x><y>Y</y>", `{"bounds": "[X,Y,U,V]"}`,
	// Text beside coordinates.
	`{"bbox_2d": [X, Y, U, V], "text_content": "Smith et al. [12, 15], click(3, 4) and \"x\": 1, \"y\": 2"}`,
	`{'text': 'It\'s at (12, 15)', 'bbox': [X, Y, U, V], 'location': 'Room (12, 15)'}`,
	`<p data-bbox="X Y U V">OR 1.42 (1.10, 1.83), point(3, 4) [1, 2, 3, 4]</p>`, "<box>(X,Y),(U,V)</box> Net loss (2,840)",
	"<ref>point(3, 4)</ref><box>(X,Y),(U,V)</box>", "[X, Y, U, V] The point (3, 4) of Smith [12, 15]", `"[1, 2, 3, 4]" is at [X, Y, U, V]`,
	"<parameter=coordinate>[X, Y]</parameter><parameter=text>click(3, 4)</parameter>", "click(X, Y)\nwrite('''a\nclick(3, 4)''')",
	"[X, Y, U, V] (2,840)", `<p data-bbox="X Y U V">click(3, 4)`,
	"CLICK <point>[[X,Y]]</point>\nTYPE [click(3, 4)]",
	"<|det|>[[X, Y, U, V]]<|/det|>\nCall moveTo(3, 4), so f(x=1, y=2) and {x: 5, y: 6}", "<box>(X,Y),(U,V)</box>PO Box(12, 15)",
	`{"bbox_2d": [X, Y, U, V], "code": "ctx.moveTo(3, 4)"}`, "<!-- Table (X, Y, U, V) -->\nAs shown in [10, 12, 14, 16], it falls.",
	"Click the cell with the value (2,840) at (X, Y)", "Click on (X, Y) to add 2 items costing (12, 15) dollars",
	`{"x": X, "y": Y, "image_width": 2000, "image_height": 4000}`,
}

func coordinates(text string) []Shape {
	return slices.DeleteFunc(Find(text), func(s Shape) bool { return !s.IsCoordinate() })
}

func TestNotationsAreParsedAndConverted(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, notation := range notations {
		write := func(x, y, u, v int) string {
			return strings.NewReplacer(
				"TYPE", "TYPE", "X", fmt.Sprint(x), "Y", fmt.Sprint(y), "U", fmt.Sprint(u), "V", fmt.Sprint(v),
			).Replace(notation)
		}
		label := ""
		if strings.Contains(notation, `"action": "click"`) {
			label = "click"
		}
		for range 20 {
			x, y := random.IntN(1100), random.IntN(300)
			text := write(2*x, 4*y, 2*x+20, 4*y+20)
			if got, want := (Scale{0.5, 0.25}).Rewrite(text, coordinates(text)), write(x, y, x+10, y+5); got != want {
				t.Fatalf("%s became %s, want %s", text, got, want)
			}
			boxes, points := Parse(text)
			if strings.Contains(notation, "U") {
				if len(boxes) != 1 || points != nil || boxes[0].Area() != 400 {
					t.Fatalf("%s has %v and %v", text, boxes, points)
				}
			} else if boxes != nil || !slices.Equal(points, []Point{{label, float64(2 * x), float64(4 * y)}}) {
				t.Fatalf("%s has %v and %v", text, boxes, points)
			}
		}
	}
}

func TestSeveralShapesAreConverted(t *testing.T) {
	for _, notation := range []string{
		"[(X,Y), (X,Y)]", "Path: [(X,Y), (X,Y)]", "cat(X,Y),(X,Y)", "Drag from (X,Y) to (X,Y).", "swipe(X, Y, X, Y, 500)", "drag((X, Y), (X, Y))",
		`{"coordinate": [X, Y], "to": [X, Y]}`, `{"bbox_2d": [X, Y, X, Y], "polygon": [X, Y, X, Y, X, Y]}`, `{"points": [[X, Y], [X, Y]]}`,
		`<node bounds="[X,Y][X,Y]" text="[12, 15]"/>`, `{"box": {"left": X, "top": Y, "right": X, "bottom": Y}}`,
		`{"width": X, "height": Y, "x": X, "y": Y}`, `<div data-bbox="X Y X Y"><p data-bbox="X Y X Y">(2,840)</p></div>`,
		"<think>It is at (X,Y), by Net loss (2,840).</think>click(X, Y)", "It is at (X,Y).</think>click(X, Y)",
		`<p data-bbox="X Y X Y">"a</p><p data-bbox="X Y X Y">b"</p>`, "bbox: [X, Y, X, Y], point: (X, Y)",
		`{"actions": ["click(X, Y)", "click(X, Y)"], "texts": ["a", "click(3, 4)"]}`,
		`{"bbox_2d": [X, Y, X, Y], "action": "click(X, Y)"}`, "<box>(X,Y),(X,Y)</box>\nAction: click(X, Y)",
		"<box>(X,Y),(X,Y)</box> pyautogui.click(X, Y)", `Both: {"bbox_2d": [X, Y, X, Y]} and {"point_2d": [X, Y]}`,
		`{"keypoints": [X, Y, 2, 0, 0, 0, X, Y, 1, X, Y, 2]}`, `{"keypoints": [[X, Y, 0.9], [X, Y, 0.4]]}`, `{"landmarks": [X, Y, X, Y]}`,
		`{"bbox_2d": [X, Y, X, Y], "keypoints": {"nose": [X, Y], "left_eye": [X, Y, 2]}}`,
		"Thought: It is at (X,Y).\nAction: click(X, Y)", `{"thought": "It is at (X,Y).", "point": [X, Y]}`,
	} {
		text := strings.NewReplacer("X", "966", "Y", "776").Replace(notation)
		want := strings.NewReplacer("X", "483", "Y", "194").Replace(notation)
		if got := (Scale{0.5, 0.25}).Rewrite(text, coordinates(text)); got != want {
			t.Errorf("%s became %s", text, got)
		}
	}
}

func TestUnclearNumbersAreReportedAndNotConverted(t *testing.T) {
	for _, text := range []string{
		"The net loss was (1,500) in 2024.", "$(1,500)", "Total: (12, 50)", "<td>(1,500)</td>", "(1,234,567)", "It grew in [2019, 2020].",
		"(2024, 3, 15)", `{"years": [2019, 2020]}`, "So x = 3, y = 4.", "x: 3, y: 4", "rgba(1, 2, 3, 4)", `[{"x": 1}, {"y": 2}]`,
		"type [12] [1, 2, 3, 4]", "scale(.5, +2)", "[1., 2., 3.]",
		"500, 300", "click 500 300", "[500 300]", "click(50%, 30%)", "<loc_12><loc_15>", "72,25,326,25,TOTAL", "scroll(-5, 100, 200)",
		"TYPE [12, 15]", "TYPE: [1, 2, 3, 4]", "type(content='click(3, 4)')", `{"bbox_3d": [1, 2, 3, 4, 5, 6]}`, `{"box_ids": [1, 2]}`,
	} {
		if Find(text) == nil || len(coordinates(text)) > 0 {
			t.Errorf("%s has %v", text, Find(text))
		}
	}
}

func TestLengthsBesideCoordinatesAreReported(t *testing.T) {
	for _, text := range []string{
		`{"position": [1, 2], "size": [3, 4]}`, `{"center": [1, 2], "width": 3, "height": 4}`, `{"point_2d": [1, 2], "radius": 5}`,
	} {
		if len(coordinates(text)) != 1 || len(Find(text)) < 2 {
			t.Errorf("%s has %v", text, Find(text))
		}
	}
}

func TestOtherNumbersAreNotReported(t *testing.T) {
	for _, text := range []string{
		"$1,500", "March 3, 2024", "12/03/2018 10:30", `{"total": "1,500"}`, `{"size": [800, 600]}`, `{"width": 800, "height": 600}`,
	} {
		if shapes := Find(text); shapes != nil {
			t.Errorf("%s has %v", text, shapes)
		}
	}
}

// Each of these takes seconds if a search is repeated for every piece.
func TestLongTextsTakeLinearTime(t *testing.T) {
	for _, piece := range []string{"[1,2,3,4], ", "(", "1 ", "<box>", "<a ", " '1", "“", "TYPE ", "x=1 ", " "} {
		Parse("(1,2) " + strings.Repeat(piece, 20_000))
	}
}

func TestThinBoxKeepsItsArea(t *testing.T) {
	const text = "[106, 10, 109, 50]"
	if got := (Scale{0.1, 0.1}).Rewrite(text, coordinates(text)); got != "[10, 1, 11, 5]" {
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
		if got := (Scale{2, 3}).Rewrite(text, coordinates(text)); numeric.ReplaceAllString(got, "") != numeric.ReplaceAllString(text, "") {
			t.Errorf("%q became %q", text, got)
		}
	})
}
