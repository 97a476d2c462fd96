package data

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestBoxWarnings(t *testing.T) {
	testtier.Long(t)
	const box = `{"bbox_2d": [1, 1, 21, 12]}`
	for name, c := range map[string]struct {
		family                   string
		width, height, maxTokens int // a token has 4 × 4 pixels
		answer, want             string
	}{
		"rounded":               {"qwen2_5_vl", 21, 13, 15, box, ""},
		"shrunk":                {"qwen2_5_vl", 21, 13, 14, box, "--set data.images.coordinates=pixels"},
		"shrunk without boxes":  {"qwen2_5_vl", 21, 13, 14, "a cat", ""},
		"shrunk with bare box":  {"qwen2_5_vl", 21, 13, 14, "<answer>[1, 1, 9, 9]</answer>", "from 21x13 to 16x8 in "},
		"thin box, rounded":     {"qwen2_5_vl", 21, 13, 15, `{"bbox_2d": [1, 11, 20, 12]}`, "from 21x13 to 20x12"},
		"shrunk with a click":   {"qwen2_5_vl", 21, 13, 14, "click(x=3, y=4)", "resizing moves them"},
		"shrunk with an amount": {"qwen2_5_vl", 21, 13, 14, "(1,500)", ""},
		"click in pixels":       {"qwen2_vl", 21, 13, 14, "(1500, 900)", "--set data.images.coordinates=pixels"},
		"fractions":             {"qwen2_vl", 21, 13, 14, "(0.5, 0.25)", "--set data.images.coordinates=fractions"},
		"width and height":      {"qwen2_vl", 21, 13, 14, `{"bbox_2d": [40, 30, 10, 9]}`, "no reply can match it, in 1 of 1 row"},
		"enlarged":              {"qwen2_5_vl", 2, 2, 15, `{"point_2d": [1, 1]}`, "moves them in 1 of 1 row, such as from 2x2 to 4x4"},
		"outside":               {"qwen2_5_vl", 20, 12, 15, `<points x1="18" y1="14">`, "such as 14 for a size of 20x12"},
		"thousandths":           {"qwen2_vl", 21, 13, 14, "<box>(0,0),(1000,900)</box>", ""},
		"beyond the thousandth": {"qwen2_vl", 21, 13, 14, "<box>(0,0),(1001,900)</box>", "range of 0 to 1000"},
	} {
		t.Run(name, func(t *testing.T) {
			o := imageOptions(t)
			must(t, hubmodel.WriteVL(o.Tokenizer.Dir(), c.family))
			must(t, hubmodel.AddImageSupport(o.Tokenizer.Dir()))
			s := imageSettings(t, o, "a.jsonl", imageRow(`["x.png"]`, "<image>Where?", c.answer))
			writeBeside(t, s, "x.png", string(hubmodel.PNG(c.width, c.height, 0)))
			s.Images.MaxTokens = c.maxTokens
			if _, err := Open(t.Context(), s, o); err != nil {
				wantError(t, err, map[bool]string{false: "resizing moves them", true: "between 0 and 1"}[name == "fractions"], c.want, AllowWrongUnit)
			} else if strings.HasPrefix(name, "shrunk") && c.want != "" || name == "fractions" {
				t.Error("boxes in another unit are trained")
			}
			s.Allow = []string{AllowWrongUnit}
			_, lines := openLogged(t, s, o)
			log := fmt.Sprint(lines)
			if warned := strings.Contains(log, " box"); warned != (c.want != "") || !strings.Contains(log, c.want) {
				t.Errorf("got %s\nwant %q", log, c.want)
			}
		})
	}
}

func TestCoordinatesInAnotherUnitAreRejected(t *testing.T) {
	const generated = `{"prompt": "<|im_start|>user\n<|vision_start|><|image_pad|><|vision_end|>q#<|im_end|>\n<|im_start|>assistant\n", ` +
		`"reply": "[1, 1, 4, 4]", "finish_reason": "stop", "where": "a:1", "row": {"images": ["C.png"], "resized_sizes": [%s]}}` + "\n"
	answering := func(answer string) string { return imageRow(`["C.png"]`, "<image>q#", answer) } // 12 × 8 pixels
	generatedIn := func(unit string) string {
		return withColumns(strings.TrimSpace(fmt.Sprintf(generated, "")), `"coordinates": "`+unit+`"`)
	}
	limitedTo := func(pixels string) string {
		return `{"messages": [{"role": "user", "content": [{"type": "image", "image": "C.png", "max_pixels": ` + pixels +
			`}, {"type": "text", "text": "q#"}]}, {"role": "assistant", "content": "<box>(1,1),(4,4)</box>"}]}` + "\n"
	}
	options := map[string]Options{"qwen3_vl": videoOptions(t, "qwen3_vl"), "qwen2_5_vl": videoOptions(t, "qwen2_5_vl")}
	for _, c := range []struct{ name, family, unit, row, want string }{
		{"pixels", "qwen3_vl", "", answering(`{"bbox_2d": [1, 1, 12, 8]}`), "fit the image's pixels"},
		{"named pixels", "qwen3_vl", "pixels", answering(`{"bbox_2d": [1, 1, 12, 8]}`), ""},
		{"small thousandths", "qwen3_vl", "thousandths", answering(`{"bbox_2d": [1, 1, 12, 8]}`), ""},
		{"thousandths", "qwen3_vl", "", answering(`{"bbox_2d": [1, 1, 500, 800]}`), ""},
		{"geometry", "qwen3_vl", "", answering("(3, 4)"), ""},
		{"y first", "qwen2_5_vl", "thousandths", answering(`{"box_2d": [1, 1, 500, 800]}`), "y before x"},
		{"y first, not scaled", "qwen3_vl", "thousandths", answering(`{"box_2d": [1, 1, 500, 800]}`), ""},
		{"generated at this size", "qwen2_5_vl", "", fmt.Sprintf(generated, "[12, 8]"), ""},
		{"generated at another size", "qwen2_5_vl", "", fmt.Sprintf(generated, "[8, 4]"), "8x4 instead of 12x8"},
		{"generated in thousandths", "qwen2_5_vl", "", generatedIn("thousandths"), "thousandths instead of 12x8"},
		{"generated in pixels", "qwen3_vl", "", generatedIn("12x8"), "12x8 instead of thousandths"},
		{"generated in the same unit", "qwen3_vl", "", generatedIn("thousandths"), ""},
		{"smaller max_pixels", "qwen2_5_vl", "", limitedTo("24"), "6x4 for 12x8"},
		{"larger max_pixels", "qwen2_5_vl", "", limitedTo("2400"), ""},
		{"asks y first", "qwen3_vl", "pixels", imageRow(`["C.png"]`, "<image>q# [ymin, xmin, ymax, xmax]", "[1, 1, 4, 4]"), "do not alternate"},
		{"asks x first", "qwen3_vl", "pixels", imageRow(`["C.png"]`, "<image>q# [x1, y1, x2, y2]", "[1, 1, 4, 4]"), ""},
		{"a list per axis", "qwen3_vl", "pixels", answering(`{"x": [1, 4], "y": [2, 5]}`), "do not alternate"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var rows strings.Builder
			for i := range 10 {
				rows.WriteString(strings.Replace(c.row, "#", fmt.Sprint(i), 1))
			}
			o := options[c.family]
			s := imageSettings(t, o, "a.jsonl", rows.String())
			s.Images.Coordinates, s.MinKept = c.unit, 0.95
			_, err := Open(t.Context(), s, o)
			if c.want == "" {
				must(t, err)
			} else {
				wantError(t, err, c.want)
			}
		})
	}
}

func TestLatitudeAndLongitudeAreNoPixels(t *testing.T) {
	o := videoOptions(t, "qwen3_vl")
	for _, c := range []struct {
		side         int
		answer, want string
	}{
		{300, `{"coordinates": [48.8584, 2.2945]}`, ""},
		{300, `{"coordinates": [48, 2]}`, "fit the image's pixels"},
		{300, `{"coordinates": [48.5, 2.25]}`, "fit the image's pixels"},
		{300, `{"coordinates": [248.8584, 2.2945]}`, "fit the image's pixels"},
		{300, `{"coordinates": [0.8584, 0.2945]}`, "between 0 and 1"},
		{300, `{"point_2d": [48.8584, 2.2945]}`, "between 0 and 100"},
		{96, `{"coordinates": [48.8584, 2.2945]}`, "fit the image's pixels"},
	} {
		var rows strings.Builder
		for i := range 10 {
			rows.WriteString(imageRow(`["x.png"]`, fmt.Sprint("<image>q", i), c.answer))
		}
		s := imageSettings(t, o, "a.jsonl", rows.String())
		writeBeside(t, s, "x.png", string(hubmodel.PNG(c.side, c.side, 0)))
		s.Images.MaxTokens, s.MinKept = 4, 0.95
		_, err := Open(t.Context(), s, o)
		if c.want == "" {
			must(t, err)
		} else {
			wantError(t, err, c.want)
		}
	}
}

func TestAdapterHasPixelBoxesOfItsProcessor(t *testing.T) {
	for family, want := range map[string]bool{"qwen2_5_vl": true, "qwen2_vl": false} {
		dir := t.TempDir()
		must(t, hubmodel.WriteVL(dir, family))
		must(t, hubmodel.AddImageSupport(dir))
		must(t, os.Remove(filepath.Join(dir, "config.json")))
		if got := visionDesign(dir).PixelBoxes; got != want {
			t.Errorf("%s: got %t", family, got)
		}
	}
}
