package data

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"image"
	"image/color"
	"image/color/palette"
	"image/gif"
	"image/png"
	"strings"
	"testing"

	"golang.org/x/image/tiff"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func gifOf(t *testing.T, frames int) string {
	var g gif.GIF
	for range frames {
		g.Image, g.Delay = append(g.Image, image.NewPaletted(image.Rect(0, 0, 8, 8), palette.Plan9)), append(g.Delay, 10)
	}
	var out bytes.Buffer
	must(t, gif.EncodeAll(&out, &g))
	return out.String()
}

// twoImageTIFF returns a file whose second image has that NewSubfileType.
func twoImageTIFF(t *testing.T, kind uint32) string {
	var out bytes.Buffer
	must(t, tiff.Encode(&out, image.NewGray(image.Rect(0, 0, 8, 8)), nil))
	file, order := out.Bytes(), binary.LittleEndian
	directory := file[order.Uint32(file[4:]):]
	order.PutUint32(directory[2+12*order.Uint16(directory):], uint32(len(file)))
	const long = 4 << 16
	file = order.AppendUint16(file, 2)
	for _, word := range []uint32{long | 254, 1, kind, long | 256, 1, 8, 0} {
		file = order.AppendUint32(file, word)
	}
	return string(file)
}

// iconOf returns a PNG with one pixel of a color on a transparent background.
func iconOf(t *testing.T, c color.Color) string {
	m := image.NewNRGBA(image.Rect(0, 0, 8, 8))
	m.Set(2, 2, c)
	var out bytes.Buffer
	must(t, png.Encode(&out, m))
	return out.String()
}

func TestRowsThatMisdescribeTheirMediaStopTheRun(t *testing.T) {
	o := videoOptions(t, "qwen3_vl")
	files := map[string]string{"moving.gif": gifOf(t, 3), "still.gif": gifOf(t, 1), "large.png": string(hubmodel.PNG(200, 200, 0))}
	files["doc.pdf"], files["pages.tif"], files["preview.tif"] = "%PDF", twoImageTIFF(t, 0), twoImageTIFF(t, 1)
	files["white.png"], files["black.png"] = iconOf(t, color.White), iconOf(t, color.Black)
	for i := range 4 {
		for k, name := range []string{"mixed/img_%d.png", "mixed/flow_%d.png", "clip/img_%d.png"} {
			files[fmt.Sprintf(name, i)] = string(hubmodel.PNG(8, 8, uint64(10*k+i)))
		}
	}
	about := func(image, answer, columns string) string {
		return withColumns(turnsRow("<image>q#", answer), fmt.Sprintf(`"images": [%q]%s`, image, columns))
	}
	clip := func(folder, answer, columns string) string {
		return withColumns(turnsRow("<video>q#", answer), fmt.Sprintf(`"videos": [%q]%s`, folder, columns))
	}
	indexed := func(first, second int) string {
		parts := fmt.Sprintf(`[{"type": "image", "index": %d}, {"type": "image", "index": %d}, {"type": "text", "text": "q#"}]`, first, second)
		return strings.NewReplacer(`"<image>q#"`, parts, `"A.png"`, `"A.png", "B.png"`).Replace(about("A.png", "a", ""))
	}
	generated := func(image string) string {
		digest := digestOfImages([]Image{{Hash: sha256.Sum256([]byte(testImages["A.png"]))}})
		return fmt.Sprintf(`{"prompt": "<|im_start|>user\n<|vision_start|><|image_pad|><|vision_end|>q#<|im_end|>\n<|im_start|>assistant\n", `+
			`"reply": "a", "finish_reason": "stop", "where": "a:#", "origin": {"image_digest": %q}, "row": {"images": [%q]}}`+"\n", digest, image)
	}
	const box, point = `{"bbox_2d": [1, 1, 6, 4]}`, `<point x="12.5" y="80.1">`
	for _, c := range []struct{ name, unit, rows, want string }{
		{"blank cell", "", about("A.png", "a", "") + turnsRow("q#", "b") + "\n", "is asked without one"},
		{"text beside images", "", about("A.png", "a", "") + turnsRow("r#", "b") + "\n", ""},
		{"animation", "", about("moving.gif", "a", ""), "animated GIFs"},
		{"still GIF", "", about("still.gif", "a", ""), ""},
		{"PDF", "", withColumns(turnsRow("Total?", "a#"), `"file": "#.pdf"`), "about a PDF file"},
		{"PDF that exists", "", withColumns(turnsRow("Who signed this document in year #?", "a"), `"file": "doc.pdf"`), "about a PDF file"},
		{"source that exists", "", withColumns(turnsRow("q#", "a"), `"file": "doc.pdf"`), ""},
		{"two pages", "", about("pages.tif", "a", ""), "only the first page"},
		{"page with a preview", "", about("preview.tif", "a", ""), ""},
		{"white icon", "", about("white.png", "a", ""), "is blank"},
		{"black icon", "", about("black.png", "a", ""), ""},
		{"placeholder", "", clip("clip", "From <s0>", `, "meta": {"token": {"<s0>": 1}}`), "stays text"},
		{"placeholder after a tag", "", clip("clip", "a<br>from <s0>", `, "meta": "{'token': {'<s0>': 1}}"`), "stays text"},
		{"span in a cell", "", clip("clip", "a", `, "clip": "[0.5, 1.5]"`), "seems to mark a segment"},
		{"span as a tuple", "", clip("clip", "a", `, "clip": "(0.5, 1.5)"`), "seems to mark a segment"},
		{"tag after an instruction", "", turnsRow("Name it.\n\n<image>\nq#", "a") + "\n", "its tag or field"},
		{"XML", "", turnsRow("<image>#</image> is what?", "a") + "\n", ""},
		{"region", "", about("A.png", "<region> is red", `, "masks": [[1, 2]]`), "stays text"},
		{"other tag", "", about("A.png", "a<br>b", `, "meta": {"id": 1}`), ""},
		{"span as a pair", "", clip("clip", "a", `, "meta": {"split": [0.5, 1.5]}`), "seems to mark a segment"},
		{"other pair", "", clip("clip", "a", `, "scores": [0.5, 1.5]`), ""},
		{"counts", "", about("large.png", "[2, 3, 1, 1]", ""), ""},
		{"PDF as a source", "", withColumns(turnsRow("q#", "a"), `"file": "#.pdf"`), ""},
		{"all answers", "", about("A.png", `["a", "b"]`, `, "answers": ["a", "b"]`), "answers.0"},
		{"one answer", "", about("A.png", "a", `, "answers": ["a", "b"]`), ""},
		{"two series", "", clip("mixed", "a", ""), "read as one video"},
		{"other rate", "", clip("clip", "[0, 1]", `, "fps": 1`), "another frame rate"},
		{"same rate", "", clip("clip", "[0, 1]", `, "fps": 2`), ""},
		{"rate without times", "", clip("clip", "a", `, "fps": 30`), ""},
		{"span as text", "", clip("clip", "a", `, "ts": "0.5-1.5"`), "seems to mark a segment"},
		{"span in an object", "", clip("clip", "a", `, "meta": {"start": 0.5, "end": 1.5}`), "seems to mark a segment"},
		{"origin of a clip", "", clip("clip", "a", `, "meta": {"start": 60, "end": 62}`), ""},
		{"other size", "pixels", about("C.png", box, `, "width": 24, "height": 16`), "24x16 for 12x8"},
		{"turned", "pixels", about("C.png", box, `, "width": 8, "height": 12`), "8x12 for 12x8"},
		{"same size", "pixels", about("C.png", box, `, "width": 12, "height": 8`), ""},
		{"size of the box", "pixels", about("C.png", box, `, "width": 5, "height": 3`), ""},
		{"stated size", "pixels", strings.Replace(about("C.png", box, ""), "q#", "Screen: 12x8. q#", 1), "no longer holds"},
		{"stated unit", "percent", strings.Replace(about("large.png", point, ""), "q#", "q#, scaled from 0 to 100.", 1), "no longer holds"},
		{"model's unit", "percent", strings.Replace(about("large.png", point, ""), "q#", "q#, scaled from 0 to 1000.", 1), ""},
		{"parts in another order", "", indexed(1, 0), "does not reorder"},
		{"parts from 0", "", indexed(0, 1), ""},
		{"parts from 1", "", indexed(1, 2), ""},
		{"generated reply", "", generated("A.png"), ""},
		{"reply about another image", "", generated("B.png"), "another image"},
		{"percent", "", about("large.png", point, ""), "coordinates=percent"},
		{"named percent", "percent", about("large.png", point, ""), ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var rows strings.Builder
			for i := range 10 {
				rows.WriteString(strings.ReplaceAll(c.rows, "#", fmt.Sprint(i)))
			}
			s := imageSettings(t, o, "a.jsonl", rows.String())
			for name, content := range files {
				writeBeside(t, s, name, content)
			}
			s.HoldoutHash = HoldoutHashFull // which a new run may choose
			s.Images.Coordinates, s.Images.MaxTokens, s.MinKept, s.SequenceLength = c.unit, 9, 0.95, 256
			_, err := Open(t.Context(), s, o)
			if c.want == "" {
				must(t, err)
			} else {
				wantError(t, err, c.want)
			}
			if c.name == "blank cell" {
				_, err = PrepareHeldOut(t.Context(), s, o.Tokenizer, nil)
				wantError(t, err, c.want)
			}
			if strings.Contains(c.rows, "image_digest") { // no release wrote that
				return
			}
			s.MinKept = 0 // a run of an earlier release resumes
			_, err = Open(t.Context(), s, o)
			must(t, err)
		})
	}
}

func TestClassFolderWithMasksOrBothMediaStopsTheRun(t *testing.T) {
	for other, want := range map[string]string{
		"%d_mask.png": "masks or copies", "%d.mp4": "only the images are read", "%d_2.png": "", "more_%d.png": "",
	} {
		files := map[string]string{}
		for i := range 10 {
			for _, class := range []string{"d/cat/", "d/dog/"} {
				files[fmt.Sprintf("%s%d.png", class, i)], files[class+fmt.Sprintf(other, i)] = testImages["A.png"], testImages["B.png"]
			}
		}
		_, err := newCorpus(t.Context(), tolerantSettings(t, files), nil, nil)
		if want == "" {
			must(t, err)
		} else {
			wantError(t, err, want)
		}
	}
}

func TestFileOfASplitUsesTheFolderOfItsName(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"train/a.png", "test/a.png"} {
		writeBeside(t, Settings{Path: []string{"train.csv"}}, name, testImages["A.png"])
	}
	x := &decoder{settings: Settings{Images: ImageSettings{Root: "train"}}}
	for name, want := range map[string]string{"train.csv": "train", "test.csv": "test", "val.csv": "train"} {
		if got := x.imageRoot(&file{path: name}).Dir; got != want {
			t.Errorf("%s has its images in %s, want %s", name, got, want)
		}
	}
}
