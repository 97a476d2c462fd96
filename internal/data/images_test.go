package data

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const imageVocab = 272

// testImages have 4, 4, 6 and 64 tokens. Where a test shows tokens, each is its file's letter.
var testImages = map[string]string{
	"A.png": string(hubmodel.PNG(8, 8, 1)), "B.png": string(hubmodel.PNG(8, 8, 2)),
	"C.png": string(hubmodel.PNG(12, 8, 3)), "D.png": string(hubmodel.PNG(50, 50, 4)),
}

func imageOptions(t *testing.T) Options {
	dir := t.TempDir()
	must(t, hubmodel.Write(dir, 2))
	must(t, hubmodel.AddImageSupport(dir))
	tok, err := tokenizer.Load(filepath.Join(dir, "tokenizer.json"))
	must(t, err)
	return Options{Tokenizer: tok}
}

// imageSettings reads one file, which has the testImages beside it.
func imageSettings(t *testing.T, o Options, name, content string) Settings {
	s := rowSettings(t, name, content).ForImages(o.Tokenizer.Dir(), imageVocab)
	for name, content := range testImages {
		writeBeside(t, s, name, content)
	}
	return s
}

func writeBeside(t *testing.T, s Settings, name, content string) {
	path := filepath.Join(filepath.Dir(s.Path[0]), name)
	must(t, os.MkdirAll(filepath.Dir(path), 0o777))
	must(t, os.WriteFile(path, []byte(content), 0o666))
}

func imageRow(images string, contents ...string) string {
	return withColumns(turnsRow(contents...), `"images": `+images)
}

func partsRow(parts string) string {
	return `{"messages": [{"role": "user", "content": [` + parts + `]}, {"role": "assistant", "content": "a"}]}` + "\n"
}

// spellImages replaces the ids of each image with its letter. It panics unless the image is whole.
func spellImages(table *ImageTable, tok *tokenizer.Tokenizer, ids []int32) (spelled []int32) {
	for len(ids) > 0 {
		image, ok := table.Find(ids[0])
		if !ok {
			spelled, ids = append(spelled, ids[0]), ids[1:]
			continue
		}
		if !slices.Equal(ids[:min(image.Tokens(), len(ids))], padTokens{}.expand(nil, image, nil, 0)) {
			panic(fmt.Sprintf("%v does not start with all of %+v", ids, image))
		}
		content, _ := os.ReadFile(image.Path) // an unknown image has no letter
		for name := range testImages {
			if testImages[name] == string(content) {
				spelled = tok.Encode(spelled, strings.Repeat(name[:1], image.Tokens()))
			}
		}
		ids = ids[image.Tokens():]
	}
	return spelled
}

var shortImages = strings.NewReplacer("<|vision_start|>", "<", "<|vision_end|>", ">", "(/=)=", "")

func showWithImages(d *Data, prompt []int32, target string) string {
	return shortImages.Replace(showReply(d, spellImages(d.Images, d.Tokenizer, prompt), target))
}

// imagePrompts returns the first user message of each trained reply. It checks that packs have only whole images.
func imagePrompts(t *testing.T, d *Data) string {
	replies := imageReplies(t, d)
	for i, reply := range replies {
		replies[i], _, _ = strings.Cut(strings.TrimPrefix(reply, "U:"), "$")
	}
	return strings.Join(replies, " ")
}

func imageReplies(t *testing.T, d *Data) []string {
	for k := range d.Train.Packs() {
		p := readWithEnds(d.Train, 1, k)
		spellImages(d.Images, d.Tokenizer, p.IDs)
		if slices.Max(p.Targets) >= imageVocab || d.MaxID >= imageVocab {
			t.Errorf("pack %d has the targets %v, and MaxID is %d", k, p.Targets, d.MaxID)
		}
	}
	replies, _ := trainedReplies(t, d, showWithImages)
	return replies
}

func TestImageLayoutsGiveTheSameData(t *testing.T) {
	o := imageOptions(t)
	encoded := base64.StdEncoding.EncodeToString([]byte(testImages["A.png"]))
	type stored struct {
		Bytes []byte `parquet:"bytes"`
		Path  string `parquet:"path"`
	}
	type tableRow struct {
		Question string   `parquet:"question"`
		Answer   string   `parquet:"answer"`
		Pictures []stored `parquet:"pictures,list"`
	}
	var table bytes.Buffer
	must(t, parquet.Write(&table, []tableRow{{"q", "a", []stored{{[]byte(testImages["A.png"]), "missing.png"}}}}))
	const question = `, {"type": "text", "text": "q"}`
	templated := rowdecode.Template{Prompt: "{{ row['question'] }}", Completion: "{{ answer }}", Chat: true}
	var fingerprints []string
	for _, c := range []struct {
		name, content, column string
		template              rowdecode.Template
	}{
		{name: "tag.jsonl", content: imageRow(`["A.png"]`, "<image>q", "a")},
		{name: "sharegpt.json", content: `[{"image": "./A.png", "conversations": [{"from": "human", "value": "<image>q"}, {"from": "gpt", "value": "a"}]}]`},
		{name: "alpaca.csv", content: "instruction,output,images\n<image>q,a,['A.png']\n"},
		{name: "trl.jsonl", content: withColumns(partsRow(`{"type": "image", "text": null}`+question), `"images": [{"bytes": null, "path": "A.png"}]`)},
		{name: "path.jsonl", content: partsRow(`{"type": "image", "image": "file://A.png"}` + question)},
		{name: "untyped.jsonl", content: partsRow(`{"image": "A.png"}, {"text": "q"}`)},
		{name: "axolotl.jsonl", content: partsRow(`{"type": "image", "base64": "` + encoded + `"}` + question)},
		{name: "openai.jsonl", content: partsRow(`{"type": "image_url", "image_url": {"url": "data:image/png;base64,` + encoded + `", "detail": "high"}}` + question)},
		{name: "anthropic.jsonl", content: partsRow(`{"type": "image", "source": {"type": "base64", "data": "` + encoded + `"}}` + question)},
		{name: "base64.tsv", content: "instruction\toutput\timage\n<image>q\ta\t" + encoded + "\n"},
		{name: "untagged.jsonl", content: imageRow(`"A.png"`, "q", "a"), column: "images"},
		{name: "metadata.jsonl", content: `{"file_name": "A.png", "text": "a"}`, column: "file_name", template: rowdecode.Template{Prompt: "q", Completion: "{{ text }}", Chat: true}},
		{name: "bytes.parquet", content: table.String(), column: "pictures", template: templated},
	} {
		s := imageSettings(t, o, c.name, c.content)
		s.Images.Column, s.Template = c.column, c.template
		d, log := openLogged(t, s, o)
		fingerprints = append(fingerprints, d.Fingerprint)
		if imagePrompts(t, d) != "<AAAA>q" || d.Fingerprint != fingerprints[0] || strings.Contains(log, "warning") {
			t.Errorf("%s: got %q with fingerprint %.8s, want %.8s\n%s", c.name, imagePrompts(t, d), d.Fingerprint, fingerprints[0], log)
		}
	}
}

func TestRowsWithoutTheImageColumn(t *testing.T) {
	o := imageOptions(t)
	other := func(question string) string { return withColumns(turnsRow(question, "a"), `"image": "B.png"`) }
	s := imageSettings(t, o, "a.jsonl", imageRow(`"A.png"`, "p", "a")+other("<image>q")+other("r")+imageRow("null", "s", "a"))
	s.Images.Column = "images"
	d, log := openAllowed(t, s, o)
	if imagePrompts(t, d) != "<AAAA>p <BBBB>q r s" || !strings.Contains(log, `ignored in 1 of 4 rows: column "image"`) {
		t.Errorf("got %q\n%s", imagePrompts(t, d), log)
	}
}

func TestTextIsUnchangedForImageModels(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`["A.png"]`, "q", "a")+turnsRow("What is <image>?", "A tag."))
	with, log := openAllowed(t, s, o)
	without, _ := openAllowed(t, s.ForImages("", 0), o)
	if with.Fingerprint != without.Fingerprint || !without.Stats.Cached || with.Images.Len() != 0 ||
		len(with.Corrections()) > 0 || !strings.Contains(log, "data.images.column") {
		t.Errorf("the fingerprints are %.8s and %.8s, with %d images\n%s", with.Fingerprint, without.Fingerprint, with.Images.Len(), log)
	}
	if !strings.Contains(log, "ignored in 1 of 2 rows: the tag <image>, which stays text") {
		t.Errorf("no warning names the tag:\n%s", log)
	}
}

func TestCoordinatesAreUnchangedByResizing(t *testing.T) {
	const box = `[{"bbox_2d": [12, 340, 998, 1000], "label": "cat"}]`
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`"D.png"`, "<image>At (500, 250)?", box))
	s.Images.MaxTokens, s.SequenceLength = 4, 160
	d, _ := openLogged(t, s, o)
	if got := imageReplies(t, d); len(got) != 1 || !strings.Contains(got[0], "<DDDD>At (500, 250)?") || !strings.Contains(got[0], box) {
		t.Errorf("got %q", got)
	}
}

// Chats with images are compared with chats that spell those as text.
func TestImagesInTreesMatchText(t *testing.T) {
	testtier.Long(t)
	o, r := imageOptions(t), rand.New(rand.NewPCG(1, 2))
	tokens := map[string]int{"A": 4, "B": 4, "C": 6, "D": 64}
	for trial := range 24 {
		var rows [2]string
		for range 12 {
			var contents [2][]string
			names := []string{}
			for range 1 + r.IntN(3) {
				question := [2]string{}
				for range r.IntN(3) {
					name, after := string("ABCD"[r.IntN(4)]), []string{"", "x", "\ny"}[r.IntN(3)]
					question[0] += "<image>" + after
					question[1] += "BEGIN" + strings.Repeat(name, tokens[name]) + "END" + after
					names = append(names, name+".png")
				}
				reply := []string{"a", "why|b"}[r.IntN(2)]
				for i := range contents {
					contents[i] = append(contents[i], question[i]+"q", reply)
				}
			}
			list, _ := json.Marshal(names)
			for i, all := range contents {
				row := turnsRow(all...)
				n := len(all) - 1
				if trial%4 == 3 {
					row = fmt.Sprintf(`{"prompt": %s, "chosen": %s, "rejected": %s}`,
						messageList(0, all[:n]...), messageList(1, all[n]), messageList(1, "no"))
				}
				rows[i] += withColumns(strings.NewReplacer("BEGIN", "<|vision_start|>", "END", "<|vision_end|>").Replace(row),
					`"images": `+[]string{string(list), "[]"}[i])
			}
		}
		var replies [2][]string
		for i := range rows {
			s := imageSettings(t, o, "a.jsonl", rows[i])
			writeBeside(t, s, "t.jinja", hubmodel.WithImages(hubmodel.ThinkingTemplate(hubmodel.ThinkingKinds[trial%5])))
			s.ChatTemplate = filepath.Join(filepath.Dir(s.Path[0]), "t.jinja")
			s.SequenceLength = 560
			s.SharePrefixes = trial%3 > 0
			if trial%4 == 3 {
				s.Rows = rowdecode.PreferenceRows
			} else if trial%4 == 2 {
				s.ChatRendering = wholeChats
			}
			d, _ := openLogged(t, s, o)
			replies[i] = imageReplies(t, d)
		}
		if !slices.Equal(replies[0], replies[1]) || len(replies[0]) < 12 {
			t.Fatalf("trial %d: with images:\n%s\nas text:\n%s", trial, strings.Join(replies[0], "\n"), strings.Join(replies[1], "\n"))
		}
	}
}

func TestQuestionsAboutOneImageShareIt(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`"D.png"`, "<image>1", "a")+imageRow(`"A.png"`, "<image>1", "a")+imageRow(`"copy.png"`, "<image>2", "b")+imageRow(`"B.png"`, "<image>1", "c"))
	writeBeside(t, s, "copy.png", testImages["D.png"])
	s.SharePrefixes = true
	d, _ := openLogged(t, s, o)
	large := "<" + strings.Repeat("D", 64) + ">"
	rows := slices.DeleteFunc(readWithEnds(d.Train, 0, 0).IDs, func(id int32) bool { return id < imageVocab })
	got := imagePrompts(t, d)
	if got != "<AAAA>1 <BBBB>1 "+large+"1 "+large+"2" || len(rows) != 72 ||
		d.Images.Len() != 3 || d.Images.Tokens() != 72 || d.Images.MaxTokens() != 64 {
		t.Errorf("got %q, in %d positions for %d images", got, len(rows), d.Images.Len())
	}
	s.Loss = lossOnAll
	all, _ := openLogged(t, s, o)
	if targets := readWithEnds(all.Train, 0, 0).Targets; slices.Max(targets) >= imageVocab {
		t.Errorf("with loss on all tokens, the targets are %v", targets)
	}
}

func TestImagesAreNeverCut(t *testing.T) {
	o, long := imageOptions(t), strings.Repeat("x", 60)
	for name, c := range map[string]struct{ row, want string }{
		"the answer is cut":     {imageRow(`"A.png"`, "<image>q", long), "<AAAA>q q"},
		"the image is too long": {imageRow(`"D.png"`, "<image>q", "a"), "q"},
		"the start is cut":      {imageRow(`"A.png"`, "<image>"+long, "a"), "q"},
		"a later image is cut":  {imageRow(`"D.png"`, "p", "a", "<image>", "b"), "q"},
	} {
		for _, rendering := range []string{wholeChats, ""} {
			s := imageSettings(t, o, "a.jsonl", c.row+turnsRow("q", "a"))
			s.SequenceLength, s.ChatRendering = 60, rendering
			if name == "a later image is cut" && rendering == "" { // its first reply is a branch of its own
				c.want = "p q"
			}
			d, log := openLogged(t, s, o)
			if got := imagePrompts(t, d); got != c.want || c.want == "q" && !strings.Contains(log, "dropped 1 of 2") {
				t.Errorf("%s, rendering %q: got %q, want %q\n%s", name, rendering, got, c.want, log)
			}
		}
	}
	pair := fmt.Sprintf(`{"prompt": "q", "chosen": %s, "rejected": %s, "images": ["D.png"]}`, messageList(1, "a", "<image>", "b"), messageList(1, "c", "<image>", "d"))
	s := imageSettings(t, o, "a.jsonl", pair)
	s.SequenceLength, s.Rows = 120, rowdecode.PreferenceRows
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "data.sequence_length", "never cut", "data.images.max_tokens")
}

func TestBadImageRows(t *testing.T) {
	testtier.Long(t)
	o, outside := imageOptions(t), filepath.Join(writeFiles(t, testImages), "A.png")
	tagged := func(path string) string { return imageRow(fmt.Sprintf("%q", path), "<image>", "a") }
	for _, c := range []struct{ row, want string }{
		{tagged("missing.png"), `missing.png": file does not exist; correct the path, or set data.images.root`},
		{tagged("cut.png"), `image "cut.png": the PNG image is damaged`},
		{tagged("a.jsonl"), "not a PNG, JPEG, WebP"},
		{tagged("narrow.png"), "aspect ratio"},
		{tagged("."), "not a regular file"},
		{tagged(outside), "leads outside"},
		{tagged("link.png"), "leads outside"},
		{tagged("https://example.invalid/a.png"), "URLs are not fetched"},
		{tagged("s3://b/c/a.png"), "data.images.strip_prefix to s3://b,"},
		{tagged("data:image/png;base64,AAAA"), "image 1: the image is not a PNG"},
		{imageRow(`["A.png"]`, "<image><image>", "a"), `refer to 2 images, but column "images" has 1`},
		{imageRow(`["A.png", "B.png"]`, "<image>", "a"), `refer to 1 image, but column "images" has 2`},
		{imageRow(`[]`, "<image>", "a"), `column "images" has 0`},
		{imageRow(`[7]`, "<image>", "a"), "neither a path nor a data URL"},
		{imageRow(`["A.png"]`, "q", "<image>"), "message 2: only user and tool messages"},
		{partsRow(`"<|image_pad|>"`), "the text has the token <|image_pad|>"},
		{strings.Replace(tagged("A.png"), `"a"`, `"a","reasoning_content":"b <|image_pad|>"`, 1), "the row has the token <|image_pad|>"},
		{partsRow(`{"type": "image"}`), `no column "images"`},
		{withColumns(imageRow(`"A.png"`, "<image>", "<bbox>"), `"objects": {"bbox": [[1, 2, 3, 4]]}`), "write the names and coordinates in the text"},
	} {
		s := imageSettings(t, o, "a.jsonl", tagged("B.png")+strings.TrimSpace(c.row)+"\n"+tagged("C.png"))
		writeBeside(t, s, "cut.png", testImages["D.png"][:200])
		writeBeside(t, s, "narrow.png", string(hubmodel.PNG(201, 1, 0)))
		must(t, os.Symlink(outside, filepath.Join(filepath.Dir(s.Path[0]), "link.png")))
		_, err := Open(t.Context(), s, o)
		wantError(t, err, "a.jsonl:2: ", c.want, "data.bad_rows")
		s.BadRows = skipBadRows
		if d, _ := openLogged(t, s, o); imagePrompts(t, d) != "<BBBB> <CCCCCC>" || d.Stats.Skipped != 1 {
			t.Errorf("%s: got %q, and skipped %d", c.want, imagePrompts(t, d), d.Stats.Skipped)
		}
		if d, _ := openLogged(t, s.ForPrompts(8, "auto"), o); len(d.Prompts.Train) != 2 && !strings.Contains(c.row, "reasoning_content") {
			t.Errorf("%s: got %d prompts", c.want, len(d.Prompts.Train))
		}
	}
}

func TestImageSettingsErrors(t *testing.T) {
	o := imageOptions(t)
	row := imageRow(`"A.png"`, "<image>", "a")
	for want, change := range map[string]func(*Settings){
		"reads only text":                 func(s *Settings) { *s = s.ForImages("", 0) },
		"has no preprocessor_config.json": func(s *Settings) { *s = s.ForImages(t.TempDir(), imageVocab) },
		"vocabulary has 270":              func(s *Settings) { s.Images.Vocab = 270 },
		"does not print an image":         func(s *Settings) { s.ChatTemplate = qwenOptions(t).Tokenizer.Dir() },
		"data.template.chat": func(s *Settings) {
			s.Template = rowdecode.Template{Prompt: "{{ messages[0].content }}", Completion: "{{ images }}"}
		},
		"data.template.completion": func(s *Settings) {
			s.Images.Column = "image"
			writeBeside(t, *s, "a.jsonl", `{"image": "A.png", "text": "A caption."}`)
		},
		"data.images.column: no chat": func(s *Settings) {
			s.Images.Column = "picture"
			writeBeside(t, *s, "a.jsonl", pingRow)
		},
	} {
		s := imageSettings(t, o, "a.jsonl", row)
		change(&s)
		_, err := Open(t.Context(), s, o)
		wantError(t, err, want)
		if strings.Contains(err.Error(), "data.bad_rows") && (strings.Contains(want, "preprocessor") || strings.Contains(want, "print")) {
			t.Errorf("a fault of the model's files makes a bad row: %v", err)
		}
	}
}

func TestImagesAreInFingerprintAndIndex(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`["D.png", "A.png"]`, "<image>x<image>", "a"))
	d, _ := openLogged(t, s, o)
	indexed := mustOpen(t, s, Options{Tokenizer: o.Tokenizer, Index: d.Index()})
	repacked, err := d.Repack(t.Context(), 300)
	must(t, err)
	defer repacked.Close()
	moved := s
	moved.Images.Root = writeFiles(t, testImages)
	cached, _ := openLogged(t, moved, o)
	if !cached.Stats.Cached || cached.Fingerprint != d.Fingerprint ||
		!strings.HasPrefix(cached.Images.At(0).Path, realPath(moved.Images.Root)) {
		t.Errorf("after moving the images, got %+v", cached.Images.At(0))
	}
	for _, other := range []*Data{d, indexed, repacked, cached} {
		patches := make([]float32, 4*4*3*2*2*2)
		must(t, other.Images.Patches(imageVocab+65, patches))
		first := (float32(byte(rand.New(rand.NewPCG(1, 0)).Uint32())) - 127.5) / 127.5
		if got := imagePrompts(t, other); got != "<"+strings.Repeat("D", 64)+">x<AAAA>" || patches[0] != first {
			t.Errorf("got %q and the first value %v, want %v", got, patches[0], first)
		}
	}
	smaller := s
	smaller.Images.MaxTokens = 9
	small, _ := openLogged(t, smaller, o)
	format, err := small.Images.Format()
	must(t, err)
	processor, err := small.Images.Processor()
	must(t, err)
	files, err := processor.FilesWithLimits(os.ReadFile, s.Images.ModelDir)
	must(t, err)
	if small.Images.MaxTokens() != 9 || format != (ImageFormat{2, 2, 2, 16, 144, false}) ||
		!bytes.Contains(files["preprocessor_config.json"], []byte(": 144")) {
		t.Errorf("got %d tokens, %+v and %s", small.Images.MaxTokens(), format, files)
	}
	writeBeside(t, s, "A.png", testImages["B.png"])
	wantError(t, d.Images.Patches(imageVocab+64, nil), "A.png changed")
	if changed, _ := openLogged(t, s, o); changed.Fingerprint == d.Fingerprint || small.Fingerprint == d.Fingerprint {
		t.Error("the fingerprint ignores the pixels or their limit")
	}
}

func TestLeakCheckComparesImages(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`"A.png"`, "<image>q", "a"))
	writeBeside(t, s, "copy.png", testImages["A.png"])
	writeBeside(t, s, "test.jsonl", imageRow(`"B.png"`, "<image>q", "a")+imageRow(`"copy.png"`, "<image>q", "a")+imageRow(`"C.png"`, "<image>q", "a"))
	s.Validation = []string{filepath.Join(filepath.Dir(s.Path[0]), "test.jsonl")}
	o.Task.Path = s.Validation
	if d, log := openAllowed(t, s, o); d.Stats.LeakedHeldOut != 1 || d.Stats.LeakedTask != 1 || !strings.Contains(log, "test.jsonl:2") {
		t.Errorf("got %+v\n%s", d.Stats, log)
	}
}

func TestPromptsWithImages(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`["A.png", "C.png"]`, "<image>q", "a", "<image>r", "b")+imageRow(`"B.png"`, "<image>q", "a"))
	show := func(table *ImageTable, ids []int32) string {
		return strings.TrimSuffix(showWithImages(&Data{Images: table, Tokenizer: o.Tokenizer}, ids, ""), "[]")
	}
	want := []string{"U:<AAAA>q$/A:a$/U:<CCCCCC>r$/A:(/", "U:<BBBB>q$/A:(/"}
	d, _ := openLogged(t, s.ForPrompts(8, "auto"), o)
	for i, p := range d.Prompts.Train {
		again, err := ExpandImages(o.Tokenizer, o.Tokenizer.Encode(nil, p.Prompt), p.Images)
		must(t, err)
		if show(d.Images, p.PromptIDs) != want[i] || !slices.Equal(again, p.PromptIDs) ||
			d.MaxID >= imageVocab || !strings.Contains(p.Input, `[{"type":"image"},{"type":"text","text":"q"}]`) {
			t.Errorf("prompt %d: got %q from %s", i, show(d.Images, p.PromptIDs), p.Input)
		}
	}
	var got []string
	for q, err := range (QuestionReader{Images: d.Images}).Read(t.Context(), s, o.Tokenizer) {
		must(t, err)
		got = append(got, show(d.Images, q.PromptIDs))
	}
	if !slices.Equal(got, want) || d.Images.Len() != 3 {
		t.Errorf("the questions are %q, with %d images", got, d.Images.Len())
	}
	for _, err := range (QuestionReader{}).Read(t.Context(), s, o.Tokenizer) {
		wantError(t, err, "a.jsonl:1", "reads only text")
	}
	table := NewImageTable(s)
	dir := filepath.Dir(s.Path[0])
	prompt := o.Tokenizer.Encode(nil, d.Prompts.Train[1].Prompt)
	files := []imageref.File{{Path: filepath.Join(dir, "B.png")}, {Path: filepath.Join(dir, "A.png")}}
	ids, err := table.ExpandFiles(t.Context(), o.Tokenizer, prompt, files[:1])
	must(t, err)
	if show(table, ids) != want[1] {
		t.Errorf("with a file, got %q", show(table, ids))
	}
	_, err = table.ExpandFiles(t.Context(), o.Tokenizer, prompt, files)
	wantError(t, err, "number of images is 2")

	writeBeside(t, s, "B.png", string(hubmodel.PNG(8, 8, 9)))
	if changed, _ := openLogged(t, s.ForPrompts(8, "auto"), o); changed.Fingerprint == d.Fingerprint {
		t.Error("the fingerprint ignores the pixels")
	}
}

func TestPromptsKeepNoEncodedImage(t *testing.T) {
	o, encoded := imageOptions(t), base64.StdEncoding.EncodeToString([]byte(testImages["D.png"]))
	s := imageSettings(t, o, "a.jsonl", imageRow(`["data:image/png;base64,`+encoded+`"]`, "<image>q", "a")+
		partsRow(`{"type": "image", "base64": "`+strings.ReplaceAll(encoded, "/", `\/`)+`"}`))
	d, _ := openLogged(t, s.ForPrompts(8, "auto"), o)
	for _, p := range d.Prompts.Train {
		if len(p.Row) > 200 || !strings.Contains(p.Row, `"<binary>"`) || !json.Valid([]byte(p.Row)) || p.Answer != "a" {
			t.Errorf("%s has the answer %q and the row %.300s", p.Where, p.Answer, p.Row)
		}
	}
}

func TestSplitByPromptKeepsAnImageTogether(t *testing.T) {
	const images, questions = 20, 3
	o := imageOptions(t)
	open := func(format string, change func(*Settings)) *Data {
		s := imageSettings(t, o, "a.jsonl", repeatRows(images*questions, func(i int) string {
			return fmt.Sprintf(format+"\n", i%images, i/images)
		}))
		for i := range images {
			writeBeside(t, s, fmt.Sprint(i, ".png"), string(hubmodel.PNG(4, 4, uint64(i))))
		}
		s.Holdout = 0.3
		change(&s)
		d, _ := openLogged(t, s, o)
		return d
	}
	// Each image has one token, so the result counts the images that a split has.
	count := func(set *pack.Dataset) int {
		found := map[int32]bool{}
		for k := range set.Packs() {
			for _, id := range readWithEnds(set, 0, k).IDs {
				found[max(id, imageVocab-1)] = true
			}
		}
		return len(found) - 1
	}
	const prompt = `{"images": ["%d.png"], "prompt": [{"role": "user", "content": "<image>%d?"}]`
	const reply = `[{"role": "assistant", "content": "%s"}]`
	for name, d := range map[string]*Data{
		"chats": open(prompt+`, "completion": `+fmt.Sprintf(reply, "a")+"}", func(s *Settings) { s.HoldoutBy = HoldoutByPrompt }),
		"pairs": open(prompt+`, "chosen": `+fmt.Sprintf(reply, "a")+`, "rejected": `+fmt.Sprintf(reply, "b")+"}",
			func(s *Settings) { s.Rows = rowdecode.PreferenceRows }),
	} {
		if train, held := count(d.Train), count(d.HeldOut); train+held != images || held < 2 {
			t.Errorf("%s: %d of %d images are trained on, and %d held out", name, train, images, held)
		}
	}
	p := open(prompt+"}", func(s *Settings) { *s = s.ForPrompts(8, "auto") }).Prompts
	for _, held := range p.HeldOut {
		if slices.ContainsFunc(p.Train, func(q *Prompt) bool { return q.Images[0] == held.Images[0] }) {
			t.Errorf("the image of %s is trained on", held.Where)
		}
	}
	if len(p.HeldOut) < 2*questions {
		t.Errorf("%d prompts are held out", len(p.HeldOut))
	}
}

func TestHeldOutQuestionsHaveSameImageIDsAsDataset(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`"A.png"`, "<image>q", "a")+imageRow(`"B.png"`, "<image>q", "b")+imageRow(`"C.png"`, "<image>q", "c"))
	s.Holdout = 0.01
	d, _ := openLogged(t, s, o)
	n := 0
	for q, err := range (QuestionReader{}).HeldOut(t.Context(), s, d) {
		must(t, err)
		if !slices.Contains(readWithEnds(d.HeldOut, 0, 0).IDs, q.Images[0].FirstID) ||
			filepath.Base(q.Images[0].Path) != strings.ToUpper(q.Answer)+".png" {
			t.Errorf("got %+v", q)
		}
		n++
	}
	if n != 1 {
		t.Errorf("got %d questions", n)
	}
}

func TestInspectShowsImages(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`["C.png", "D.png"]`, "<image>q<image>", "a"))
	for _, s := range []Settings{s, s.ForPrompts(8, "auto")} {
		d, _ := openLogged(t, s, o)
		var report strings.Builder
		must(t, d.Inspect(&report, 1))
		for _, want := range []string{"images: 2 distinct, of 6 to 64 tokens (mean 35.0); 1 scaled down", "12x8 pixels as 3x2 tokens, /", "50x50 pixels as 8x8 tokens"} {
			if !strings.Contains(report.String(), want) {
				t.Errorf("no %q in:\n%s", want, &report)
			}
		}
	}
}

func TestImageTableHoldsNoPixels(t *testing.T) {
	testtier.Long(t)
	const n, side = 50, 128
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", repeatRows(n, func(i int) string {
		return imageRow(`"data:;base64,`+base64.StdEncoding.EncodeToString(hubmodel.PNG(side, side, uint64(i)))+`"`, "<image>", "a")
	}))
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	// Measure what dropping the table frees, because the tokenizer's caches grow with the threads that it used.
	d, _ := openLogged(t, s, o)
	images, before := d.Images.Len(), live()
	reflect.ValueOf(d.Images).Elem().SetZero()
	if size := before - live(); images != n || size <= 0 || size > n*side*side/4 {
		t.Errorf("%d images take %d bytes", images, size)
	}
}
