package data

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testvideo"
)

func videoOptions(t *testing.T, family string) Options {
	dir := t.TempDir()
	must(t, hubmodel.WriteVL(dir, family))
	must(t, hubmodel.AddImageSupport(dir))
	tok, err := tokenizer.Load(filepath.Join(dir, "tokenizer.json"))
	must(t, err)
	return Options{Tokenizer: tok}
}

func videoRow(videos string, contents ...string) string {
	return withColumns(turnsRow(contents...), `"videos": `+videos)
}

// spellVideos returns the first user message of ids, with v for each token of a video and i for an image's.
func spellVideos(d *Data, ids []int32) string {
	var b strings.Builder
	for _, id := range ids {
		if m, ok := d.Images.Find(id); ok {
			b.WriteString(m.Kind()[:1])
		} else {
			b.Write(d.Tokenizer.TokenBytes(id))
		}
	}
	_, message, _ := strings.Cut(b.String(), "user\n")
	message, _, _ = strings.Cut(message, "<|im_end|>")
	return strings.NewReplacer("<|vision_start|>", "[", "<|vision_end|>", "]").Replace(message)
}

func TestVideoLayoutsGiveTheSameData(t *testing.T) {
	const frames, question = `["A.png", "B.png", "A.png"]`, `, {"type": "text", "text": "q"}`
	for family, want := range map[string]string{
		"qwen2_vl": "[vvvvvvvv]q", "qwen3_vl": "<0.2 seconds>[vvvv]<1.2 seconds>[vvvv]q",
	} {
		o := videoOptions(t, family)
		var fingerprints []string
		for _, c := range []struct{ row, column string }{
			{row: videoRow("["+frames+"]", "<video>q", "a")},
			{row: withColumns(turnsRow("q", "a"), `"video": `+frames), column: "video"},
			{row: withColumns(turnsRow("<video>q", "a"), `"video": {"video": `+frames+`}`)},
			{row: withColumns(turnsRow("q", "a"), `"clip": [`+frames+`]`), column: "clip"},
			{row: withColumns(partsRow(`{"type": "video"}`+question), `"videos": [`+frames+`]`)},
			{row: withColumns(turnsRow("<image>q", "a"), `"video": [`+frames+`]`)},
			{row: withColumns(turnsRow("<image>q", "a"), `"image": null, "video": [`+frames+`]`)},
			{row: partsRow(`{"type": "video", "video": ` + frames + `}` + question)},
		} {
			s := imageSettings(t, o, "a.jsonl", c.row)
			s.Videos.Column = c.column
			d, log := openLogged(t, s, o)
			prompts, _ := openLogged(t, s.ForPrompts(8, "auto"), o)
			trained, prompted := spellVideos(d, readWithEnds(d.Train, 0, 0).IDs), spellVideos(prompts, prompts.Prompts.Train[0].PromptIDs)
			if trained != want || prompted != want || strings.Contains(log, "warning") || d.Stats.Videos != 1 || d.Stats.Images != 0 {
				t.Errorf("%s: trained on %q and prompted with %q, want %q; %+v; log %q", c.row, trained, prompted, want, d.Stats, log)
			}
			if paths := s.ImagePaths(t.Context()); len(paths) != 2 {
				t.Errorf("%s: the files to upload are %q", c.row, paths)
			}
			fingerprints = append(fingerprints, d.Fingerprint)
		}
		if len(slices.Compact(fingerprints)) != 1 {
			t.Errorf("%s: the fingerprints differ: %.8s", family, fingerprints)
		}
	}
}

// joiningEncoder encodes bytes, but has one token for " <" and one for ":<", as Qwen's tokenizers have.
type joiningEncoder struct{ pack.Encoder }

var joinedTokens = []string{" <", ":<"}

func (joiningEncoder) Encode(dst []int32, text string) []int32 {
	for text != "" {
		id, n := int32(text[0]), 1
		if i := slices.Index(joinedTokens, text[:min(2, len(text))]); i >= 0 {
			id, n = int32(256+i), 2
		}
		dst, text = append(dst, id), text[n:]
	}
	return dst
}

func (joiningEncoder) TokenBytes(id int32) []byte {
	if id >= 256 {
		return []byte(joinedTokens[id-256])
	}
	return []byte{byte(id)}
}

func TestTimestampIsTokenizedWithTheTextBeforeIt(t *testing.T) {
	const timestamp = "<0.2 seconds>"
	p := padTokens{encoder: joiningEncoder{}}
	for _, before := range []string{"", "See", "See ", "See:", "See:  ", "See.\n", "看 ", "a <"} {
		got, want := p.appendTimestamp(p.encoder.Encode(nil, before), timestamp, pack.NoLoss), p.encoder.Encode(nil, before+timestamp)
		for i := len(want) - len(timestamp); i < len(want); i++ {
			want[i] |= pack.NoLoss
		}
		if !slices.Equal(got, want) {
			t.Errorf("after %q: got %v, want %v", before, got, want)
		}
	}
}

func TestUnreadSegmentColumnsStopTheRun(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	check := func(s Settings, stops bool) {
		t.Helper()
		if stops {
			_, err := Open(t.Context(), s, o)
			wantError(t, err, segmentTemplate)
			wantError(t, questionsError(t, s, o), "add unused_data to data.allow")
			s.Allow = []string{AllowUnusedData}
		}
		if _, log := openLogged(t, s, o); strings.Contains(log, segmentTemplate) != stops {
			t.Errorf("the log is %q", log)
		}
	}
	for columns, want := range map[string]bool{
		`"start": 1.5`: true, `"end_time": "00:01:02"`: true, `"videoStart": 3`: true, `"timestamps": [1, 2.5]`: true,
		`"stop_timestamp": "00:00:07.50"`: true,
		`"start_ms": 900`:                 true, `"segment": {"start": 1, "end": 2}`: true, `"timestamp": 1699999999`: false,
		`"start": 12.5`: false, `"start": "12.50"`: false, `"duration": 3`: false, `"ending": "He leaves."`: false, `"end": true`: false,
		`"start": "0:12.5"`: false, `"start": 12.47`: false, `"start_ms": 12500`: false, `"start": 12.5, "end": 20`: true,
		`"start": 12.5, "end": 12.5`: true,
	} {
		row := withColumns(turnsRow("<video>When?", "From 12.5 s."), `"videos": [["A.png", "B.png"]], `+columns)
		check(imageSettings(t, o, "a.jsonl", row), want)
	}
	for prompt, want := range map[string]bool{"Describe it.": true, "What happens at {{ start }}?": false} {
		s := imageSettings(t, o, "a.jsonl", `{"video": [["A.png", "B.png"]], "start": 1.5, "caption": "A dog."}`)
		s.Template.Prompt, s.Template.Completion, s.Template.Chat, s.Videos.Column = prompt, "{{ caption }}", true, "video"
		check(s, want)
	}
}

func TestVideoTimesAndSettingsChangeTheIDs(t *testing.T) {
	o := videoOptions(t, "qwen2_5_vl")
	part := func(options string) string {
		return partsRow(`{"type": "video", "video": ["A.png", "B.png", "A.png", "B.png", "A.png", "B.png"]` + options + `}`)
	}
	s := imageSettings(t, o, "a.jsonl", part("")+part(`, "sample_fps": 0.75`)+part(`, "fps": 2, "max_pixels": 9`))
	d, log := openLogged(t, s, o)
	if d.Images.Len() != 2 || !strings.Contains(log, `"max_pixels" of a video`) {
		t.Fatalf("got %d videos, and the log %q", d.Images.Len(), log)
	}
	if got := fmt.Sprint(d.Images.At(0).Video.Times, d.Images.At(1).Video.Times); got != "[0 2 4] [0 5 10]" {
		t.Errorf("the times are %s", got)
	}
	for _, other := range []VideoSettings{{FPS: 1}, {FrameTokens: 1}} {
		s.Videos = other
		if changed, _ := openLogged(t, s, o); changed.Fingerprint == d.Fingerprint {
			t.Errorf("%+v keeps the fingerprint", other)
		}
	}
}

func TestBadVideoRows(t *testing.T) {
	o := videoOptions(t, "qwen2_5_vl")
	tagged := func(video string) string { return videoRow("["+video+"]", "<video>", "a") }
	good := tagged(`["A.png", "B.png"]`)
	for _, c := range []struct{ row, want string }{
		{tagged(`["A.png", "C.png"]`), "frame 2 has 12x8 pixels, but the first has 8x8"},
		{tagged(`["A.png", "none.png"]`), "frame 2: "},
		{tagged(`["D.png", "cut.png"]`), "frame 2: the PNG image is damaged"},
		{tagged(`["A.png"` + strings.Repeat(`, "A.png"`, 768) + `]`), "769 frames, above the limit of 768"},
		{tagged(`"A.png"`), "it is an image"},
		{tagged(`"none.mp4"`), "the folder that has the videos"},
		{tagged(`"https://example.invalid/a.mp4"`), "URLs are not fetched"},
		{tagged(`"data:video/mp4;base64,AAAA"`), "cannot be embedded"},
		{tagged(`{"bytes": "AAAA", "path": "a.mp4"}`), "cannot be embedded"},
		{tagged(`{"video": ["A.png"], "fps": -1}`), `"fps" of a video is -1`},
		{tagged(`{"video": ["A.png", "A.png", "B.png"], "sample_fps": 0.001}`), "more than the model's 512 positions"},
		{tagged(`{"video": ["A.png", "A.png", "B.png"], "sample_fps": 0.0079}`), "but the model has 512"},
		{videoRow(`[["A.png"]]`, "<video><video>", "a"), `refer to 2 videos, but column "videos" has 1`},
		{videoRow(`[["A.png"]]`, "q", "<video>"), "only user messages can have a video"},
		{partsRow(`{"type": "video", "video": ["A.png"]}, "<|video_pad|>"`), "<|video_pad|>"},
		{partsRow(`{"type": "video"}`), `none in column "videos"`},
		{partsRow(`{"type": "audio", "audio": "a.wav"}`), "sound is not supported"},
	} {
		s := imageSettings(t, o, "a.jsonl", good+c.row+good)
		writeBeside(t, s, "cut.png", testImages["D.png"][:200])
		_, err := Open(t.Context(), s, o)
		wantError(t, err, "a.jsonl:2: ", c.want, "data.bad_rows")
		s.BadRows = skipBadRows
		if d, _ := openLogged(t, s, o); d.Stats.Skipped != 1 || d.Images.Len() != 1 {
			t.Errorf("%s: skipped %d rows, and kept %d videos", c.want, d.Stats.Skipped, d.Images.Len())
		}
	}
	generated := `{"prompt": "<|im_start|>user\n<|video_pad|><|im_end|>\n<|im_start|>assistant\n", "reply": "a", "finish_reason": "stop", "where": "a:1", "row": {}}`
	_, err := Open(t.Context(), imageSettings(t, o, "a.jsonl", generated), o)
	wantError(t, err, "the reply was generated about a video")
	s := imageSettings(t, o, "a.jsonl", good+videoRow("null", "<video>q", "a"))
	s.Videos.Column = "videos"
	_, err = Open(t.Context(), s, o)
	wantError(t, err, "a.jsonl:2: ", `column "videos" is empty`)
	s = imageSettings(t, o, "a.jsonl", good)
	_, err = Open(t.Context(), s.ForPrompts(8, "auto").ForTools(false), o)
	wantError(t, err, "tools and episodes do not support")
	_, err = Open(t.Context(), s.ForImages("", 0), o)
	wantError(t, err, "a video, but this model or command reads only text")
	s.Images.Coordinates = "pixels"
	_, err = Open(t.Context(), s, o)
	wantError(t, err, "data.images.coordinates converts no boxes")
}

func TestTruncationKeepsVideosWhole(t *testing.T) {
	o := videoOptions(t, "qwen3_vl")
	const frames = `[["A.png", "B.png", "A.png", "B.png"]]`
	rows := turnsRow("q", "a") + "\n" + videoRow(frames, strings.Repeat("x", 30)+"<video>q", "a") + videoRow(frames, "q", "a", "<video>", "b")
	s := imageSettings(t, o, "a.jsonl", rows)
	s.ChatRendering = wholeChats
	for s.SequenceLength = 40; s.SequenceLength < 130; s.SequenceLength++ {
		d, _ := openLogged(t, s, o)
		for k := range d.Train.Packs() {
			var text strings.Builder
			for _, id := range readWithEnds(d.Train, 0, k).IDs {
				if id < imageVocab {
					text.Write(d.Tokenizer.TokenBytes(id))
				}
			}
			const whole = "<0.2 seconds><|vision_start|><|vision_end|><1.2 seconds><|vision_start|><|vision_end|>"
			if rest := strings.ReplaceAll(text.String(), whole, ""); strings.Contains(rest, "<0") || strings.Contains(rest, "<1") {
				t.Errorf("length %d: a video is cut in %q", s.SequenceLength, text.String())
			}
		}
	}
}

func TestSegmentsOfAVideoStayInOneSplit(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	var rows strings.Builder
	for video := range 12 {
		for rate := 1; rate <= 3; rate++ {
			rows.WriteString(videoRow(fmt.Sprintf(`[{"video": ["A.png"%s], "fps": %d}]`, strings.Repeat(`, "B.png"`, video), rate),
				fmt.Sprint("<video>q", video, rate), "a"))
		}
	}
	s := imageSettings(t, o, "a.jsonl", rows.String())
	s.Holdout = 0.3
	if _, log := openLogged(t, s, o); !strings.Contains(log, "is trained on in") {
		t.Errorf("a split by row gives no warning: %q", log)
	}
	s.HoldoutBy = HoldoutByPrompt
	if d, log := openLogged(t, s, o); strings.Contains(log, "is trained on in") || d.HeldOut.Documents() == 0 || d.HeldOut.Documents()%3 != 0 {
		t.Errorf("%d rows are held out; log %q", d.HeldOut.Documents(), log)
	}
}

func TestPyAVFileHasThePatchesOfItsFrames(t *testing.T) {
	testvideo.Need(t)
	o := videoOptions(t, "qwen3_vl")
	s := imageSettings(t, o, "a.jsonl", videoRow(`["a.mp4"]`, "<video>q", "a")+videoRow(`[["0.png", "4.png", "7.png", "11.png"]]`, "<video>q", "a")+
		partsRow(`{"type": "video", "video": "a.mp4", "video_start": 1, "nframes": 2}`)+videoRow(`["bad.mp4"]`, "<video>q", "a"))
	var frames [][]byte
	for i := range 12 {
		file := hubmodel.PNG(24, 16, uint64(i))
		frame, err := pixels.DecodeFrame(file, 24, 16)
		must(t, err)
		frames = append(frames, frame.Pix)
		writeBeside(t, s, fmt.Sprint(i, ".png"), string(file))
	}
	testvideo.Write(t, filepath.Join(filepath.Dir(s.Path[0]), "a.mp4"), 24, 16, 6, frames)
	writeBeside(t, s, "bad.mp4", "no video")
	s.Videos.FrameTokens, s.BadRows, s.SequenceLength = 6, skipBadRows, 256
	for range 2 { // the second time from the cache
		d, _ := openLogged(t, s, o)
		file, list := d.Images.At(0), d.Images.At(1)
		if got := fmt.Sprint(file.Video.Indices, d.Images.At(2).Video.Indices, d.Stats.VideoFiles, d.Stats.Skipped); got != "[0 4 7 11] [6 11] 2 1" {
			t.Fatalf("got the frames and counts %s", got)
		}
		if got := file.Video.timestamp(1); got != "<1.5 seconds>" {
			t.Errorf("the second pair follows %q", got)
		}
		for token := range int32(file.Tokens()) {
			got, want := make([]float32, 6*4*24), make([]float32, 6*4*24)
			must(t, d.Images.Patches(file.FirstID+token, got))
			must(t, d.Images.Patches(list.FirstID+token, want))
			if !slices.Equal(got, want) {
				t.Fatalf("the patches of token %d differ", token)
			}
		}
	}
	t.Setenv("PATH", t.TempDir())
	s.CacheDir = t.TempDir()
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "PyAV") // although bad rows are skipped
}

func TestRowsAreNotReadWithoutTheirVideos(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	for columns, want := range map[string]string{
		`"file_name": "a.mp4"`: "file_name", `"meta": {"clip": "a.mp4"}`: "meta.clip", `"source": "a.mp4", "video": "a.mp4"`: "video",
		`"video_id": "a"`: "video_id", `"vid": 7`: "vid", `"path": "7.flv"`: "path", `"path": "clip"`: "path",
		`"gif_name": "g"`: "gif_name", `"youtube_id": "a"`: "youtube_id", `"video": "a.gif"`: "video", `"video": ["A.png", "B.png"]`: "video",
		`"source": "none.mp4"`: "", `"pages": [["A.txt"]]`: "", `"label": "a"`: "",
	} {
		s := imageSettings(t, o, "a.jsonl", withColumns(turnsRow("q", "a"), columns))
		must(t, os.Mkdir(filepath.Join(filepath.Dir(s.Path[0]), "clip"), 0o777))
		for _, name := range []string{"a.mp4", "7.flv", "a.gif", "g.gif", "clip/0.png", "clip/1.png"} {
			writeBeside(t, s, name, "not decoded")
		}
		if got, _ := s.FindVideoColumn(t.Context()); got != want {
			t.Errorf("%s: found %q, want %q", columns, got, want)
		}
		if want != "" {
			_, err := Open(t.Context(), s, o)
			wantError(t, err, "--set data.videos.column="+want+"\n")
			s.Videos.Column = noVideoColumn
		}
		mustOpen(t, s, o)
	}
}

func TestRowsWithUnreadableVideosStopTheRun(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	for column, value := range map[string]string{
		"video_id": "v_0", "video": "a.mp4", "video_url": "https://example.invalid/a.mp4", "path": "a.mp4", "file_name": "a.webm",
	} {
		cell := fmt.Sprintf("%q: %q", column, value)
		s := imageSettings(t, o, "a.jsonl", withColumns(turnsRow("q", "a"), cell))
		_, err := Open(t.Context(), s, o)
		wantError(t, err, fmt.Sprintf("its column %q, which cannot be read", column))
		wantError(t, err, "--set data.videos.column=none")
		s.Videos.Column = noVideoColumn
		mustOpen(t, s, o)

		// The video may be the origin of an image.
		mustOpen(t, imageSettings(t, o, "a.jsonl", withColumns(turnsRow("<image>q", "a"), `"image": "A.png", `+cell)), o)
	}
	s := imageSettings(t, o, "a.jsonl", `{"video_id": "v_0", "title": "A dog"}`)
	s.Template.Prompt, s.Template.Completion, s.Template.Chat = "Name {{ video_id }}.", "{{ title }}", true
	mustOpen(t, s, o)
}

func TestPyAVDecodedPixelLimitIsASetting(t *testing.T) {
	testvideo.Need(t)
	o := videoOptions(t, "qwen2_vl")
	s := imageSettings(t, o, "a.jsonl", videoRow(`"a.mp4"`, "<video>q", "a"))
	testvideo.Write(t, filepath.Join(filepath.Dir(s.Path[0]), "a.mp4"), 16, 16, 2, slices.Repeat([][]byte{make([]byte, 3*16*16)}, 8))
	want := mustOpen(t, s, o).Fingerprint
	s.Videos.DecodeGigapixels = 1e-7
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "raise data.videos.decode_gigapixels")
	s.Videos.DecodeGigapixels = 100
	if mustOpen(t, s, o).Fingerprint != want {
		t.Error("the limit changes the fingerprint")
	}
}

func TestUnreadVideosBesideOtherMediaStopTheRun(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	const frames = `["A.png", "B.png"]`
	untagged := withColumns(turnsRow("q", "a"), `"video": `+frames)
	for _, rows := range []string{
		withColumns(turnsRow("<image>q", "a"), `"image": "A.png", "video": `+frames),
		partsRow(`{"type": "image", "image": "A.png"}, {"type": "text", "text": "q"}`) + untagged,
		withColumns(turnsRow("<video>q", "b"), `"video": `+frames) + untagged,
	} {
		s := imageSettings(t, o, "a.jsonl", rows)
		_, err := Open(t.Context(), s, o)
		wantError(t, err, "--set data.videos.column=video\n")
		s.Allow = []string{AllowUnusedData} // as when a run of an earlier release resumes
		if _, log := openLogged(t, s, o); !strings.Contains(log, "is read without the videos") {
			t.Errorf("%s: the log is %q", rows, log)
		}
		s.Allow, s.Videos.Column = nil, "video"
		if d := mustOpen(t, s, o); d.Stats.Videos != 1 {
			t.Errorf("%s: got %+v", rows, d.Stats)
		}
	}
}

func TestUnreadVideosOfASourceStopTheRun(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	s := imageSettings(t, o, "a.jsonl", withColumns(turnsRow("<image>q", "a"), `"image": "A.png", "video": ["A.png", "B.png"]`))
	s.Path, s.Sources = nil, []Source{{Path: s.Path}}
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "--set data.videos.column=video\n")
	s.Videos.Column = "video"
	if d := mustOpen(t, s, o); d.Stats.Videos != 1 {
		t.Errorf("got %+v", d.Stats)
	}
}

func TestFolderIsAListOfItsFrames(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	var fingerprints []string
	for _, video := range []string{`"clip"`, `["A.png", "B.png"]`} {
		s := imageSettings(t, o, "a.jsonl", videoRow(video, "<video>q", "a"))
		s.Videos.MaxFrames = 2
		must(t, os.Mkdir(filepath.Join(filepath.Dir(s.Path[0]), "clip"), 0o777))
		for name, image := range map[string]string{"2.png": "A.png", "9.png": "C.png", "10.png": "B.png", "notes.txt": "A.png"} {
			writeBeside(t, s, "clip/"+name, testImages[image])
		}
		fingerprints = append(fingerprints, mustOpen(t, s, o).Fingerprint)
		if paths := s.ImagePaths(t.Context()); len(paths) != 2 {
			t.Errorf("%s: the files to upload are %q", video, paths)
		}
	}
	if fingerprints[0] != fingerprints[1] {
		t.Error("the folder does not give its first and last frame")
	}
}

func TestFolderKeepsTheTimesOfItsChosenFrames(t *testing.T) {
	for family, want := range map[string]string{
		"qwen3_vl":   "<3.2 seconds>[vvvv]<16.2 seconds>[vvvv]q []",
		"qwen2_5_vl": "[vvvvvvvv]q [0 20]", // 4 frames of 20 s, at 2 positions per second
	} {
		o := videoOptions(t, family)
		s := imageSettings(t, o, "a.jsonl", videoRow(`{"video": "clip", "sample_fps": 2}`, "<video>q", "a"))
		s.Videos.MaxFrames = 4
		must(t, os.Mkdir(filepath.Join(filepath.Dir(s.Path[0]), "clip"), 0o777))
		for i := range 40 {
			writeBeside(t, s, fmt.Sprintf("clip/%d.png", i), testImages["A.png"])
		}
		d := mustOpen(t, s, o)
		v := d.Images.At(0).Video
		got := fmt.Sprint(spellVideos(d, readWithEnds(d.Train, 0, 0).IDs), " ", v.Times)
		if got != want || !slices.Equal(v.Indices, []int{0, 13, 26, 39}) || !strings.Contains(fmt.Sprint(d.Corrections()), "keep their times") {
			t.Errorf("%s: got %s with %+v and %q, want %s", family, got, v.Indices, d.Corrections(), want)
		}
	}
}

func TestPyAVAdvisedTemplateReadsSegments(t *testing.T) {
	testvideo.Need(t)
	o := videoOptions(t, "qwen2_vl")
	for _, column := range []string{"", "video"} { // init sets it
		s := imageSettings(t, o, "a.jsonl", `{"question": "It's \"q\"", "answer": "a", "video": "a.mp4", "start": 1, "end": 2.5}`)
		s.Template.Prompt, s.Template.Completion, s.Videos.Column = segmentTemplate, "{{ answer }}", column
		frames := slices.Repeat([][]byte{make([]byte, 3*16*16)}, 8)
		testvideo.Write(t, filepath.Join(filepath.Dir(s.Path[0]), "a.mp4"), 16, 16, 2, frames)
		d, log := openLogged(t, s, o)
		if d.Stats.Videos != 1 || !slices.Equal(d.Images.At(0).Video.Indices, []int{2, 3, 4, 5}) || strings.Contains(log, "warning") {
			t.Errorf("column %q: got %+v, and the log %q", column, d.Stats, log)
		}
	}
}

func TestPyAVImagesAndVideosShareAColumn(t *testing.T) {
	testvideo.Need(t)
	o := videoOptions(t, "qwen2_vl")
	rows := withColumns(turnsRow("q", "a"), `"path": "A.png"`) + withColumns(turnsRow("q", "b"), `"path": "a.mp4"`)
	for _, keys := range [][2]string{{"path", ""}, {"", "path"}, {"path", "path"}} {
		s := imageSettings(t, o, "a.jsonl", rows)
		s.Images.Column, s.Videos.Column = keys[0], keys[1]
		frames := [][]byte{make([]byte, 3*16*16), bytes.Repeat([]byte{200}, 3*16*16)}
		testvideo.Encode(t, testvideo.File{Path: filepath.Join(filepath.Dir(s.Path[0]), "a.mp4"), Width: 16, Height: 16, Rate: 2, Frames: frames})
		if d, log := openLogged(t, s, o); d.Stats.Images != 1 || d.Stats.Videos != 1 || strings.Contains(log, "warning") {
			t.Errorf("%q: got %+v, and the log %q", keys, d.Stats, log)
		}
	}
}

// questionsError returns the error with which eval --task would refuse the rows.
func questionsError(t *testing.T, s Settings, o Options) error {
	for _, err := range (QuestionReader{Images: NewImageTable(s), Log: t.Logf, Scored: true}).Read(t.Context(), s, o.Tokenizer) {
		if err != nil {
			return err
		}
	}
	return nil
}
