package main

import (
	"bytes"
	"errors"
	"fmt"
	stdimage "image"
	"image/color"
	"image/color/palette"
	"image/gif"
	"image/png"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
)

// inputFault changes row n so that training on it would give a wrong result.
type inputFault struct {
	media string // the form of the row's images, if it has any
	apply func(u formUser, n int, row formRow)
	cause string // in the error
}

// withColumn returns a change that adds a column.
func withColumn(name string, value func(n int) any) func(formUser, int, formRow) {
	return func(_ formUser, n int, row formRow) { row[name] = value(n) }
}

// withImageFile returns a change that replaces the row's image.
func withImageFile(extension string, encode func(*bytes.Buffer, int) error) func(formUser, int, formRow) {
	return func(u formUser, n int, row formRow) {
		var content bytes.Buffer
		mustSucceed(u.t, encode(&content, n))
		name := fmt.Sprint("other", n, extension)
		u.write(name, content.String())
		row["images"] = []string{name}
	}
}

func withQuestion(row formRow, question string) { row["messages"].([]formRow)[0]["content"] = question }

var inputFaults = map[string]inputFault{
	"splits":  {apply: withColumn("type", func(n int) any { return []string{"train", "test"}[n%2] }), cause: "type"},
	"history": {apply: withColumn("history", func(n int) any { return [][]string{{fmt.Sprint("open lot ", n), "Done."}} }), cause: "history"},
	"wrong":   {apply: withColumn("correct", func(n int) any { return n%2 == 0 }), cause: "correct"},
	"cut-off": {apply: withColumn("finish_reason", func(int) any { return "length" }), cause: "finish_reason"},
	"tag": {cause: "its tag", apply: func(_ formUser, n int, row formRow) {
		withQuestion(row, fmt.Sprint("<image>\nwhat is in lot ", n))
	}},
	"pdf": {cause: "PDF", apply: func(u formUser, n int, row formRow) {
		row["file"] = fmt.Sprint(n, ".pdf")
		u.write(fmt.Sprint(n, ".pdf"), "%PDF-1.7\n")
		withQuestion(row, fmt.Sprint("what is on page ", n, " of the document"))
	}},
	"missing": {media: "column", apply: withColumn("images", func(n int) any { return []string{fmt.Sprint("lost", n, ".png")} }), cause: "lost"},
	"white": {media: "column", cause: "transparent", apply: withImageFile(".png", func(w *bytes.Buffer, n int) error {
		icon := stdimage.NewNRGBA(stdimage.Rect(0, 0, 32, 32))
		for i := range 32 {
			icon.Set(i, n, color.White)
		}
		return png.Encode(w, icon)
	})},
	"animated": {media: "column", cause: "GIF", apply: withImageFile(".gif", func(w *bytes.Buffer, n int) error {
		bounds := stdimage.Rect(0, 0, 32, 32)
		first, second := stdimage.NewPaletted(bounds, palette.Plan9), stdimage.NewPaletted(bounds, palette.Plan9)
		second.Set(n, n, color.White)
		return gif.EncodeAll(w, &gif.GIF{Image: []*stdimage.Paletted{first, second}, Delay: []int{10, 10}})
	})},
	"segment": {media: "frames", apply: withColumn("clip", func(int) any { return []float64{0.5, 1.5} }), cause: "clip"},
	"placeholder": {media: "frames", cause: "<s0>", apply: func(_ formUser, n int, row formRow) {
		withQuestion(row, fmt.Sprint("<video>what does lot ", n, " do from <s0> to <e0>"))
		row["meta"] = formRow{"token": formRow{"<s0>": 0.5, "<e0>": 1.5}}
	}},
}

var faultTable = pairwise.Table{
	drawn("fault", strings.Join(slices.Sorted(maps.Keys(inputFaults)), " ")),
	drawn("format", "jsonl json csv gzip"),
	drawn("kind", "completions dpo"),
	drawn("family", "qwen3_vl qwen2", valueWhen("qwen2", func(j jobChoice) bool {
		return inputFaults[j["fault"]].media == "" && !j.is("fault", "pdf") // for a text model, a PDF file is taken for the row's source
	})),
	drawn("made by", "init file"),
	drawn("ranks", "1 2"),
}

// TestDrawnFaultsStop adds a fault to rows that train without it. The job must then stop with exit code 2, and name the cause.
func TestDrawnFaultsStop(t *testing.T) {
	runForms(t, faultTable, 2, func(t *testing.T, form jobChoice, bases *twinBases) {
		fault := inputFaults[form["fault"]]
		maps.Copy(form, jobChoice{"layout": "messages", "images": fault.media, "answers": "words"})
		u := formUser{tinyJob: newTinyJob(t, formJob(form["family"]), bases), form: form}
		rows := u.rows(0, 24)
		run := func(name string) (printed string, err error) {
			path := u.save(name, rows)
			u.write("run.yaml", fmt.Sprintf("{model: %s, data: {path: [%s]}, train: {%s}}",
				u.model, path, map[string]string{"dpo": "objective: dpo"}[form["kind"]]))
			if form.byInit() {
				if _, printed, err = u.output([]string{"init", "run.yaml", "--force", "--model", u.model, "--data", path}); err != nil {
					return printed, err
				}
			}
			keys := map[string]string{"run.name": name, "train.steps": "1", "train.drift": "false", "scaling.threads": "1"}
			_, printed, err = u.output(append([]string{"train", "run.yaml", "--ranks", form["ranks"]}, setFlags(keys)...))
			return printed, err
		}
		if printed, err := run("intact"); err != nil {
			t.Fatalf("without the fault: %v\n%s", err, printed)
		}
		for n, row := range rows {
			fault.apply(u, n, row)
		}
		printed, err := run("changed")
		_, message, _ := strings.Cut(printed, "gofsdp: ")
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 2 || !strings.Contains(message, fault.cause) {
			t.Errorf("got %v, want exit code 2 and an error about %s:\n%s", err, fault.cause, printed)
		}
		if _, err := os.Stat(u.dir + "/runs/changed/model"); err == nil {
			t.Error("the job has exported a model")
		}
	})
}
