package initconfig

import (
	"bytes"
	"errors"
	"fmt"
	"image"
	"image/png"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestImages(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	must(t, hubmodel.Write("model", 2))
	must(t, hubmodel.AddImageSupport("model"))
	for i := range 40 {
		writeFile(t, fmt.Sprintf("set/%d.png", i), string(hubmodel.PNG(32, 32, uint64(i))))
	}
	const tagged = `{"messages": [{"role": "user", "content": "<image>Q"}, {"role": "assistant", "content": "%d"}], "images": ["%[1]d.png"]}`
	for name, c := range map[string]struct {
		row, set, column, prompt string
		length                   int
	}{
		"tags":           {tagged, "", "images", "", 96},
		"a lower limit":  {tagged, "data.images.max_tokens=16", "images", "", 48},
		"no tags":        {strings.Replace(tagged, "<image>", "", 1), "", "images", "", 96},
		"ignored images": {strings.Replace(tagged, "<image>", "", 1), "data.images.column= data.allow=unused_data", "", "", 32},
		"questions":      {`{"image": "%d.png", "question": "Q", "answer": "%[1]d"}`, "", "image", "{{ question }}", 96},
		"problems":       {`{"images": ["%d.png"], "problem": "<image>Q", "answer": "%[1]d"}`, "", "images", "{{ problem }}", 96},
		"queries":        {`{"images": ["%d.png"], "query": "Q", "response": "%[1]d"}`, "", "images", "{{ query }}", 96},
		"captions":       {`{"file_name": "%d.png", "text": "%[1]d"}`, "", "file_name", columns.CaptionPrompt, 128},
		"links":          {strings.NewReplacer("<image>", "", `["`, `["https://example.invalid/`).Replace(tagged), "data.allow=unused_data", "", "", 32},
	} {
		writeFile(t, "set/rows.jsonl", repeatRow(c.row, 40))
		written, err := New(t.Context(), Options{Model: "model", Data: []string{"set/rows.jsonl"}, Set: strings.Fields(c.set)}, t.Logf)
		must(t, err)
		var cfg config.Config
		var next strings.Builder
		b := config.Bind(&cfg)
		b.Load("run.yaml", written.YAML())
		must(t, errors.Join(b.Check(), written.WriteNextSteps(&next, "run.yaml")))
		written.Close()
		d := cfg.Data
		if d.Images.Column != c.column || d.Template.Prompt != c.prompt ||
			d.SequenceLength != c.length || strings.Contains(next.String(), "--image") != (c.column != "") {
			t.Errorf("%s: got column %q, prompt %q and length %d, and:\n%s", name, d.Images.Column, d.Template.Prompt, d.SequenceLength, &next)
		}
		if name == "problems" && !strings.Contains(next.String(), "init --reward") {
			t.Errorf("%s: init does not mention GRPO:\n%s", name, &next)
		}
		if _, err := checkRun(t, cfg, 1); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	writeFile(t, "set/rows.jsonl", repeatRow(`{"image": "%d.png", "question": "Q", "answer": "%[1]d"}`, 40))
	c, err := New(t.Context(), Options{Model: "model", Data: []string{"set/rows.jsonl"}, Rewards: []string{"answer"}}, t.Logf)
	must(t, err)
	defer c.Close()
	yaml := string(c.YAML())
	if !strings.Contains(yaml, "column: image ") ||
		!strings.Contains(yaml, "40 images, mean 64 and largest 64 tokens") || c.draft.Volume.Images.MaxTokens != 64 {
		t.Errorf("for GRPO, got:\n%s", yaml)
	}

	writeFile(t, "other/rows.jsonl", repeatRow(strings.Replace(tagged, "<image>", "", 1), 40))
	_, err = New(t.Context(), Options{Model: "model", Data: []string{"other/rows.jsonl"}}, t.Logf)
	if !regexp.MustCompile(`(?s)no image can be read.*rows.jsonl:1: column "images": .*0.png.* --set data.images.root=set\n    prompt: "Q"\n    answer: "0"$`).MatchString(fmt.Sprint(err)) {
		t.Errorf("for images outside the data's folder, got: %v", err)
	}

	writeModel(t, "text-model", chatML)
	writeFile(t, "set/rows.jsonl", repeatRow(tagged, 40))
	if _, err := New(t.Context(), Options{Model: "text-model", Data: []string{"set/rows.jsonl"}}, t.Logf); err == nil ||
		!strings.Contains(err.Error(), "reads only text") {
		t.Errorf("for a model of text, got %v", err)
	}
}

func TestInitSkipsBadRowsIfItChecksOnlySomeImages(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	must(t, hubmodel.Write("model", 2))
	must(t, hubmodel.AddImageSupport("model"))
	var photo strings.Builder
	must(t, png.Encode(&photo, image.NewGray(image.Rect(0, 0, 4000, 3000))))
	for i := range 24 {
		writeFile(t, fmt.Sprintf("%d.png", i), fmt.Sprint(&photo, i))
	}
	for rows, want := range map[int]bool{4: false, 24: true} {
		writeFile(t, "rows.jsonl", repeatRow(`{"image": "%d.png", "question": "Q", "answer": "%[1]d"}`, rows))
		written, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: []string{"data.images.max_tokens=16"}}, t.Logf)
		must(t, err)
		if got := strings.Contains(string(written.YAML()), "bad_rows: skip"); got != want {
			t.Errorf("%d photos: skipping is %t, want %t", rows, got, want)
		}
		written.Close()
	}
}

func TestImageClassesAreTrainedByName(t *testing.T) {
	enterTempDir(t)
	must(t, errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model")))
	type row struct {
		Image []byte `parquet:"image"`
		Label int64  `parquet:"label"`
	}
	var table []row
	for i := range 40 {
		table = append(table, row{hubmodel.PNG(8, 8, uint64(i)), int64(i % 2)})
	}
	write := func() {
		var file bytes.Buffer
		const features = `{"info": {"features": {"label": {"names": ["cat", "\"dög\" }}"], "_type": "ClassLabel"}}}}`
		must(t, parquet.Write(&file, table, parquet.KeyValueMetadata("huggingface", features)))
		writeFile(t, "rows.parquet", file.String())
	}
	write()
	named, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.parquet"}, Columns: columns.Names{Image: "image"}}, t.Logf)
	must(t, err)
	defer named.Close()
	if d := named.draft.cfg.Data; d.Images.Column != "image" || d.Videos.Column != "" {
		t.Errorf("--image-column gives the images %q and the videos %q", d.Images.Column, d.Videos.Column)
	}
	c, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.parquet"}}, t.Logf)
	must(t, err)
	defer c.Close()
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", c.YAML())
	must(t, b.Check())

	table = append(table[:2], row{table[0].Image, -1})
	write()
	var answers []string
	s := cfg.Data.ForImages("model", 272)
	tok, err := tokenizer.Load("model/tokenizer.json")
	must(t, err)
	for q, readErr := range (data.QuestionReader{Images: data.NewImageTable(s)}).Read(t.Context(), s, tok) {
		answers, err = append(answers, q.Answer), readErr
	}
	if len(answers) != 3 || answers[0] != "cat" || answers[1] != `"dög" }}` || err == nil || cfg.Data.Template.Prompt != columns.ClassPrompt {
		t.Errorf("got the answers %q and the error %v with %+v", answers, err, cfg.Data.Template)
	}
}

func TestNamedImageColumnIsAskedForItsAnswer(t *testing.T) {
	enterTempDir(t)
	must(t, errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model")))
	for i := range 40 {
		writeFile(t, fmt.Sprintf("%d.png", i), string(hubmodel.PNG(8, 8, uint64(i))))
	}
	writeFile(t, "rows.jsonl", repeatRow(`{"back": "%d.png", "plate_number": "AB %[1]d"}`, 40))
	named := names("plate_number")
	named.Image = "back"
	c, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Columns: named}, t.Logf)
	must(t, err)
	defer c.Close()
	if d := c.draft.cfg.Data; d.Images.Column != "back" || d.Template.Prompt != "Give the plate number for this image." {
		t.Errorf("got the column %q and the prompt %q", d.Images.Column, d.Template.Prompt)
	}
}

func TestInitFindsImagesInFolderNamedLikeTheRows(t *testing.T) {
	enterTempDir(t)
	must(t, errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model"), os.Mkdir("train", 0o777), os.Mkdir("test", 0o777)))
	for i := range 40 {
		writeFile(t, fmt.Sprintf("train/%d.png", i), string(hubmodel.PNG(8, 8, uint64(i))))
		writeFile(t, fmt.Sprintf("test/%d.png", i), string(hubmodel.PNG(8, 8, uint64(40+i))))
	}
	writeFile(t, "train.jsonl", repeatRow(`{"column_1": "%d.png", "column_2": "word%[1]d"}`, 40))
	named := names("column_2")
	named.Instruction = "Read it."
	c, err := New(t.Context(), Options{Model: "model", Data: []string{"train.jsonl"}, Columns: named}, t.Logf)
	must(t, err)
	defer c.Close()
	if images := c.draft.cfg.Data.Images; images.Column != "column_1" || images.Root != "train" {
		t.Errorf("got the column %q and the root %q", images.Column, images.Root)
	}
}

func TestListsBesideImagesAreNotTrainedAsJSON(t *testing.T) {
	enterTempDir(t)
	must(t, errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model")))
	writeFile(t, "0.png", string(hubmodel.PNG(8, 8, 0)))
	writeFile(t, "rows.jsonl", repeatRow(`{"image": "0.png", "query": "Q%d", "label": ["%[1]d"]}`, 40))
	if _, first, err := initAndRead(t, Options{Data: []string{"rows.jsonl"}}); err != nil || first[0].Answer != "0" {
		t.Errorf("a list of one answer: got %+v, %v", first, err)
	}
	writeFile(t, "rows.jsonl", repeatRow(`{"image": "0.png", "QA": [{"q": "Q%d", "a": "A"}]}`, 40))
	if _, _, err := initAndRead(t, Options{Data: []string{"rows.jsonl"}}); !strings.Contains(fmt.Sprint(err), "QA.*.q") {
		t.Errorf("a list of questions: got %v", err)
	}
}

func TestCaptionInListIsNotItsOwnPrompt(t *testing.T) {
	enterTempDir(t)
	must(t, errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model")))
	writeFile(t, "0.png", string(hubmodel.PNG(8, 8, 0)))
	writeFile(t, "rows.jsonl", repeatRow(`{"image": "0.png", "sentences": [{"raw": "A dog %d sits."}, {"raw": "A pup %[1]d."}]}`, 40))
	for _, answer := range []string{"sentences.*.raw", "sentences.0.raw"} {
		_, first, err := initAndRead(t, Options{Data: []string{"rows.jsonl"}, Columns: names(answer)})
		if err != nil || first[0].Answer != "A dog 0 sits." || strings.Contains(first[0].Prompt, "dog") {
			t.Errorf("%s: got %+v, %v", answer, first, err)
		}
	}
}

func TestTemplateWithImagePartsNeedsNoImageColumn(t *testing.T) {
	enterTempDir(t)
	must(t, errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model")))
	writeFile(t, "0.png", string(hubmodel.PNG(8, 8, 0)))
	writeFile(t, "1.png", string(hubmodel.PNG(8, 8, 1)))
	writeFile(t, "rows.jsonl", repeatRow(`{"before": "0.png", "after": "1.png", "question": "Q%d", "answer": "A%[1]d"}`, 40))
	const parts = `{"type": "image", "image": before}, {"type": "image", "image": after}, {"type": "text", "text": question}`
	set := []string{`data.template.prompt={{ [{"role": "user", "content": [` + parts + `]}] | chat }}`, "data.template.completion={{ answer }}"}
	c, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Set: set}, t.Logf)
	must(t, err)
	defer c.Close()
	if column := c.draft.cfg.Data.Images.Column; column != "" {
		t.Errorf("the image column is %q", column)
	}
}
