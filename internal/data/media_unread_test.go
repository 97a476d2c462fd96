package data

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func TestUnreadMediaIsFoundByContent(t *testing.T) {
	const lfs = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 9\n"
	files := map[string]string{
		"p.png": lfs, "p.mp4": lfs, "p.pdf": lfs, "still": "\x00\x00\x00\x1cftypavif", "code.ts": "export const a = 1;",
		"logo": "<?xml version=\"1.0\"?>\n<svg width=\"9\"/>", "scan": "\x00\x00\x02\x00\x00\x00\x00\x00\x00",
		"scans/sub.png": testImages["A.png"],
		"clip.ts":       strings.Repeat("\x47"+strings.Repeat("\x00", 187), 3),
	}
	o := imageOptions(t)
	for column, want := range map[string]string{
		`"file_name": "p.png"`:                                "run git lfs pull",
		`"photo": "sub.png"`:                                  "and data.images.root to",
		`"file": "p.mp4"`:                                     "without the videos",
		`"attachment": "logo"`:                                "SVG",
		`"attachment": "scan"`:                                "TGA",
		`"attachment": {"name": "still"}`:                     "AVIF",
		`"file": ["clip.ts"]`:                                 "transport stream",
		`"video_url": "https://example.invalid/watch?v=1"`:    "URLs are not fetched",
		`"link": "https://www.youtube.com/watch?v=example"`:   "data.videos.column=none",
		`"source": "https://example.invalid/clip.mp4"`:        "data.videos.column=none",
		`"source": "https://www.youtube.com/watch?v=example"`: "data.videos.column=none",

		`"file": "code.ts"`:                      "",
		`"file": "p.pdf"`:                        "",
		`"link": "https://example.invalid/page"`: "",
		`"docker_image": "python:3.11"`:          "",
		`"image": "ghcr.io/org/task:latest"`:     "",
	} {
		for _, readsImages := range []bool{true, false} {
			s := rowSettings(t, "a.jsonl", withColumns(turnsRow("q", "a"), column))
			s.MinKept = defaultMinKept
			if readsImages {
				s = s.ForImages(o.Tokenizer.Dir(), imageVocab)
			}
			for name, content := range files {
				writeBeside(t, s, name, content)
			}
			if want == "" {
				openLogged(t, s, o)
				if found, cause := s.FindImageColumn(t.Context()); found != "" || cause != nil {
					t.Errorf("%s: init would find the images %q: %v", column, found, cause)
				}
				continue
			}
			_, err := Open(t.Context(), s, o)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", column, err, want)
			}
			if _, err = PrepareHeldOut(t.Context(), s, o.Tokenizer, nil); err == nil {
				t.Errorf("%s: eval does not stop", column)
			}
			s.Allow = []string{AllowUnusedData}
			if _, log := openLogged(t, s, o); !strings.Contains(log, "is read without the") {
				t.Errorf("%s is allowed without a warning: %q", column, log)
			}
		}
	}
}

func TestUnreadImageIDsStopTheRun(t *testing.T) {
	for _, c := range []struct{ column, image, problem string }{
		{`"id": %[1]d`, "train_images/%d.jpg", `replace the ids with paths such as "train_images/1.jpg"`},
		{`"image_id": %[1]d`, "images/COCO_train2014_%012d.jpg", `its column "image_id"`},
		{`"id": %[1]d`, "holiday/IMG_%04d.jpg", ""},
		{`"index": %[1]d`, "figures/%d.png", ""},
		{`"level": 3`, "figures/%d.png", ""},
	} {
		files := map[string]string{}
		for i := 1; i <= 20; i++ {
			files["d/"+fmt.Sprintf(c.image, i)] = testImages["A.png"]
			files["d/a.jsonl"] += fmt.Sprintf(`{"prompt": "Q%d", "completion": "A", `+c.column+"}\n", i)
		}
		s := tolerantSettings(t, files)
		_, err := Open(t.Context(), s, Options{Tokenizer: baseTokenizer(t, "")})
		if c.problem == "" {
			must(t, err)
		} else {
			wantError(t, err, c.problem)
		}
	}
}

func TestImageIDsWithoutFilesStopVisionModel(t *testing.T) {
	o, content := imageOptions(t), numbered(`{"prompt": "Q%d", "completion": "A", "image_id": 90%[1]d}`, 20)
	s := imageSettings(t, o, "a.jsonl", content)
	s.MinKept = defaultMinKept
	_, err := Open(t.Context(), s, o)
	wantError(t, err, `without the images in its column "image_id"`)
	_, err = Open(t.Context(), tolerantSettings(t, map[string]string{"d/a.jsonl": content}), Options{Tokenizer: baseTokenizer(t, "")})
	must(t, err)
}

func TestAugmentedCopiesAreNotHeldOut(t *testing.T) {
	o := imageOptions(t)
	for originals, stops := range map[int]bool{10: true, 30: false} {
		content := ""
		for i := range 30 {
			content += withColumns(turnsRow("<image>q", "a"), fmt.Sprintf(`"image": "%d_jpg.rf.%d.png"`, i%originals, i))
		}
		s := imageSettings(t, o, "a.jsonl", content)
		s.MinKept, s.Holdout = defaultMinKept, 0.2
		for i := range 30 {
			writeBeside(t, s, fmt.Sprintf("%d_jpg.rf.%d.png", i%originals, i), string(hubmodel.PNG(8, 8, uint64(i))))
		}
		_, err := Open(t.Context(), s, o)
		if stops {
			wantError(t, err, "augmented copies")
		} else {
			must(t, err)
		}
	}
}

func TestSecondColumnOfImagesStopsTheRun(t *testing.T) {
	o := imageOptions(t)
	settings := func(second string) Settings {
		s := imageSettings(t, o, "a.jsonl", withColumns(turnsRow("<image>q", "a"), `"images": ["A.png"], "after": "`+second+`"`))
		s.MinKept = defaultMinKept
		return s
	}
	openLogged(t, settings("A.png"), o)
	s := settings("B.png")
	_, err := Open(t.Context(), s, o)
	wantError(t, err, `without the images in its column "after"`, `"images,after"`, AllowUnusedData)
	both := imageSettings(t, o, "a.jsonl", withColumns(turnsRow("q", "a"), `"images": ["A.png"], "after": "B.png"`))
	both.MinKept, both.Images.Column = defaultMinKept, "images,after"
	if d, _ := openLogged(t, both, o); d.Stats.Images != 2 {
		t.Errorf("read %d images of two columns", d.Stats.Images)
	}
	s.Allow = []string{AllowUnusedData}
	openLogged(t, s, o)
}

func TestMediaInsideTurnsIsReadOrStopsTheRun(t *testing.T) {
	o := imageOptions(t)
	withField := func(field string) string {
		return `{"messages": [{"role": "user", "content": "q", ` + field + `}, {"role": "assistant", "content": "a"}]}`
	}
	for _, c := range []struct {
		row     string
		images  int
		problem string
	}{
		{row: `{"conversations": [{"user": "q", "assistant": "a", "image": "A.png"}]}`, images: 1},
		{row: turnsRow(`Is <img alt="x" src='A.png' /> like <img src="B.png">?`, "a"), images: 2},
		{row: turnsRow(`Why is <img src="static/logo.png"> not shown?`, "a")},
		{row: turnsRow(`<img src="https://example.invalid/a.png"> What is it?`, "a"), problem: "which its tag or field refers to"},
		{row: withField(`"attachments": [{"file": "A.png"}]`), problem: `without the images in its column "messages", such as "A.png"`},
		{row: withField(`"avatar": "absent.png"`)},
	} {
		s := imageSettings(t, o, "a.jsonl", c.row)
		s.MinKept = defaultMinKept
		d, err := Open(t.Context(), s, o)
		if c.problem != "" {
			wantError(t, err, c.problem)
			continue
		}
		must(t, err)
		if uploaded := s.ImagePaths(t.Context()); d.Stats.Images != c.images || len(uploaded) != c.images {
			t.Errorf("%s: read %d images and would upload %q, want %d", c.row, d.Stats.Images, uploaded, c.images)
		}
	}
}

func TestNumberedImageColumnsAreAllRead(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", withColumns(turnsRow("q", "a"), `"image_1": "A.png", "image_2": null`)+
		withColumns(turnsRow("q", "a"), `"image_1": "B.png", "image_2": "C.png"`))
	s.MinKept = defaultMinKept
	s.Images.Column, _ = s.FindImageColumn(t.Context())
	if d, log := openLogged(t, s, o); s.Images.Column != "image_1,image_2" || d.Stats.Images != 3 || strings.Contains(log, "image_") {
		t.Errorf("got the columns %q, %d images and the log %q", s.Images.Column, d.Stats.Images, log)
	}
}

func TestUnconvertedKeypointsStopTheRun(t *testing.T) {
	o := imageOptions(t)
	for _, c := range []struct{ answer, unit, problem string }{
		{`{"nose": [2, 3], "left_eye": [4, 5]}`, "", "fit the image's pixels"},
		{`{"bbox_2d": [1, 1, 6, 6], "nose": [2, 3]}`, "pixels", "that fit its image are not converted"},
	} {
		s := imageSettings(t, o, "a.jsonl", strings.Repeat(imageRow(`["A.png"]`, "<image>q", c.answer), 10))
		s.MinKept, s.Images.Coordinates = defaultMinKept, c.unit
		_, err := Open(t.Context(), s, o)
		wantError(t, err, c.problem, AllowWrongUnit)
	}
}

func TestPathsOfAbsentImagesStopVisionModel(t *testing.T) {
	o := imageOptions(t)
	for row, stops := range map[string]bool{
		`{"prompt": "Q%d", "completion": "A", "file_name": "scans/%[1]d.png"}`:                                            true,
		`{"messages": [{"role": "user", "content": "Q%d", "photo": "%[1]d.jpg"}, {"role": "assistant", "content": "A"}]}`: true,
		`{"prompt": "Q%d", "completion": "A", "source": "scans/%[1]d.png"}`:                                               false,
		`{"prompt": "Name file %d", "completion": "%[1]d.png"}`:                                                           false,
		`{"messages": [{"role": "user", "content": "Name file %d"}, {"role": "assistant", "content": "%[1]d.png"}]}`:      false,
	} {
		s := imageSettings(t, o, "a.jsonl", numbered(row, 20))
		s.MinKept = defaultMinKept
		_, err := Open(t.Context(), s, o)
		if stops {
			wantError(t, err, "they are not beside the rows")
		} else {
			must(t, err)
		}
	}
}
