package data

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// coordinateSettings has a.png of 40 × 20 pixels, which is resized to 16 × 8, and b.png of 8 × 8.
func coordinateSettings(t *testing.T, family, unit, rows string) (Settings, Options) {
	o := imageOptions(t)
	must(t, hubmodel.WriteVL(o.Tokenizer.Dir(), family))
	must(t, hubmodel.AddImageSupport(o.Tokenizer.Dir()))
	s := imageSettings(t, o, "a.jsonl", rows)
	writeBeside(t, s, "a.png", string(hubmodel.PNG(40, 20, 0)))
	writeBeside(t, s, "b.png", string(hubmodel.PNG(8, 8, 0)))
	s.Images.MaxTokens = 9
	s.Images.Coordinates = unit
	if unit == "" { // the tests convert such rows by hand
		s.Allow = []string{AllowWrongUnit}
	}
	s.SequenceLength = 512
	return s, o
}

func readQuestions(t *testing.T, s Settings, o Options) (all []Question) {
	for q, err := range (QuestionReader{Images: NewImageTable(s)}).Read(t.Context(), s, o.Tokenizer) {
		must(t, err)
		all = append(all, q)
	}
	return all
}

func TestCoordinatesFollowTheModel(t *testing.T) {
	testtier.Long(t)
	for family, want := range map[string]string{"qwen2_5_vl": "[4, 4, 16, 6]", "qwen2_vl": "[250, 500, 1000, 750]"} {
		row := func(box string) string {
			return imageRow(`["a.png"]`, "<image>On (40, 20), what is in "+box+"?", box) + imageRow(`["a.png"]`, "<image>What?", "A cat.")
		}
		s, o := coordinateSettings(t, family, "", row(want))
		byHand, _ := openLogged(t, s, o)
		for unit, box := range map[string]string{
			"pixels": "[10, 10, 40, 15]", "thousandths": "[250, 500, 1000, 750]",
			"percent": "[25, 50, 100, 75]", "fractions": "[0.25, 0.5, 1.0, 0.75]",
		} {
			s, o := coordinateSettings(t, family, unit, row(box))
			d, log := openLogged(t, s, o)
			if d.Fingerprint != byHand.Fingerprint || !strings.Contains(log, "in 1 of 2 rows; 1 have none") || !strings.Contains(log, "are not converted in 1 of 2 rows") {
				t.Errorf("%s from %s differs from the converted rows, or logged:\n%s", family, unit, log)
			}
			q := readQuestions(t, s, o)[0]
			if q.Answer != want || !strings.Contains(q.Row, box) || !strings.HasSuffix(q.Row, `"image_sizes":[[40,20]],"resized_sizes":[[16,8]]}`) {
				t.Errorf("%s from %s: got %s in %s", family, unit, q.Answer, q.Row)
			}
		}
	}
}

func TestWrongCoordinateUnitStopsRun(t *testing.T) {
	for _, box := range []string{"[0.25, 0.5, 0.9, 0.75]", "[250, 500, 900, 750]"} {
		s, o := coordinateSettings(t, "qwen2_vl", "pixels", imageRow(`["a.png"]`, "<image>Where?", box))
		s.Allow = nil
		_, err := Open(t.Context(), s, o)
		wantError(t, err, "add wrong_unit to data.allow")
		wantError(t, questionsError(t, s, o), "add wrong_unit to data.allow")
		s.Allow = []string{AllowWrongUnit}
		if _, log := openLogged(t, s, o); !strings.Contains(log, "in 1 of 1 row, such as") {
			t.Errorf("%s has no warning:\n%s", box, log)
		}
	}
}

func TestConversionKeepsTextAndWarnsOfWhatItLeaves(t *testing.T) {
	for _, c := range []struct{ prompt, answer, converted, message string }{
		{answer: `{"point_2d": [20,10]}`, converted: `{"point_2d": [500,500]}`},
		{answer: "Answer: (20,010)", converted: "Answer: (500,500)"},
		{answer: "A cat [0, 0, 20, 10].", converted: "A cat [0, 0, 500, 500].", message: "in sentences are converted"},
		{
			answer: `{"point_2d": [20, 10], "label": "Lee [12, 15]"}`, converted: `{"point_2d": [500, 500], "label": "Lee [12, 15]"}`,
			message: "typed text are not converted in 1 of 1 row, such as `",
		},
		{answer: "Click at (20, 10) for (2,840)", converted: "Click at (500, 500) for (2,840)", message: "not converted in 1 of 1 row, such as `"},
		{prompt: "Reply as in e.g. CLICK:(4,2)", answer: "CLICK:(20,10)", converted: "CLICK:(500,500)", message: "in a prompt are not converted"},
	} {
		s, o := coordinateSettings(t, "qwen2_vl", "", imageRow(`["a.png"]`, "<image>"+c.prompt, c.converted))
		byHand, _ := openLogged(t, s, o)
		s, o = coordinateSettings(t, "qwen2_vl", "pixels", imageRow(`["a.png"]`, "<image>"+c.prompt, c.answer))
		d, log := openLogged(t, s, o)
		if d.Fingerprint != byHand.Fingerprint || !strings.Contains(log, c.message) || c.message == "" && strings.Contains(log, "warning") {
			t.Errorf("%s did not become %s, or logged:\n%s", c.answer, c.converted, log)
		}
		prompts := s.ForPrompts(8, "auto")
		for _, d := range []*Data{d, mustOpen(t, prompts, o), mustOpen(t, prompts, o)} { // the last is from the cache
			if isPlainQwen := strings.HasSuffix(c.answer, "10]}"); slices.Contains(d.Corrections(), coordinatesCorrection) == isPlainQwen {
				t.Errorf("%s has the corrections %q", c.answer, d.Corrections())
			}
		}
	}
}

func TestFileConventionDecidesUnnamedNumbers(t *testing.T) {
	const named, bareBox, sentence, clicks = `{"bbox_2d": [0, 0, 20, 10]}`, "cat [0, 0, 20, 10]", "The target is (20, 10).", "Click at (20, 10)."
	const same, ambiguous = "same", "ambiguous"
	for _, c := range []struct {
		others       string
		rows         int
		answer, want string
	}{
		{named, 4, "The curves meet at (4, 8).", same},
		{named, 4, "The bars read [12, 14, 16, 18].", same},
		{named, 4, "Net loss at (2,840)", same},
		{named, 4, "[20, 10]", ambiguous},
		{named, 1, clicks, ambiguous},
		{named, 4, "| name | x1 | y1 | x2 | y2 |\n|---|---|---|---|---|\n| cat | 0 | 0 | 20 | 10 |", ambiguous},
		{named, 4, "- label: cat\n  bbox_2d:\n  - 0\n  - 0\n  - 20\n  - 10", ambiguous},
		{sentence, 4, sentence, "The target is (500, 500)."},
		{clicks, 4, sentence, "The target is (500, 500)."},
		{"It is (2,10).", 4, "It is (2,100).", "It is (50,5000)."},
		{clicks, 4, "Net loss (2,840)", ambiguous},
		{bareBox, 4, "Net loss (2,840)", same},
		{bareBox, 1, sentence, ambiguous},
		{"A cat.", 4, "Net loss (2,840)", ambiguous},
		{"", 0, "20 10", ambiguous},
	} {
		row := func(answer string) string {
			return fmt.Sprintf(`{"images": ["a.png"], "messages": [{"role": "user", "content": "<image>Q"}, {"role": "assistant", "content": %q}]}`+"\n", answer)
		}
		s, o := coordinateSettings(t, "qwen2_vl", "pixels", row(c.answer)+strings.Repeat(row(c.others), c.rows))
		if c.want == ambiguous {
			if _, err := Open(t.Context(), s, o); !strings.Contains(fmt.Sprint(err), "a.jsonl:1: data.images.coordinates cannot tell") {
				t.Errorf("beside %q, %q gives the error %v", c.others, c.answer, err)
			}
		} else if got := readQuestions(t, s, o)[0].Answer; got != c.want && !(c.want == same && got == c.answer) {
			t.Errorf("beside %q, %q became %q", c.others, c.answer, got)
		}
	}
}

func TestExamplesInPromptTemplateAreNotCoordinates(t *testing.T) {
	const example = `{"bbox_2d": [100, 100, 900, 900]}`
	for unit, want := range map[string]string{"": "[10, 10, 40, 15]", "pixels": "[4, 4, 16, 6]"} {
		s, o := coordinateSettings(t, "qwen2_5_vl", unit, `{"file": "a.png", "region": "[10, 10, 40, 15]"}`)
		s.Images.Column = "file"
		s.Template = rowdecode.Template{Prompt: "Refine {{ region }}, as in " + example, Completion: "{{ region }}", Chat: true}
		_, log := openLogged(t, s, o)
		if q := readQuestions(t, s, o)[0]; !strings.Contains(q.Prompt, want+", as in "+example) || strings.Contains(log, "outside") {
			t.Errorf("from %q: got the prompt %q, and the log:\n%s", unit, q.Prompt, log)
		}
	}
}

func TestCoordinatesOfCallsAndPairs(t *testing.T) {
	const user = `{"role": "user", "content": "<image>Near click(POINT)?"}`
	for layout, row := range map[string]string{
		"":           `{"images": ["a.png"], "messages": [` + user + `, {"role": "assistant", "content": "Yes.", "tool_calls": [{"function": {"name": "f", "arguments": "{\"coordinate\": [POINT]}"}}]}]}`,
		"preference": `{"images": ["a.png"], "prompt": [` + user + `], "chosen": "(POINT)", "rejected": "Not at (POINT)"}`,
	} {
		fingerprint := func(unit, point string) string {
			s, o := coordinateSettings(t, "qwen2_5_vl", unit, strings.ReplaceAll(row, "POINT", point))
			s.Rows = layout
			must(t, os.WriteFile(filepath.Join(o.Tokenizer.Dir(), "chat_template.jinja"), []byte(hubmodel.ToolTemplate()), 0o666))
			d, _ := openLogged(t, s, o)
			return d.Fingerprint
		}
		if got := fingerprint("pixels", "20, 10"); got != fingerprint("", "8, 4") || got == fingerprint("", "20, 10") {
			t.Errorf("%s is not converted", row)
		}
	}
}

func TestCoordinatesNeedOneImageSize(t *testing.T) {
	row := imageRow(`["a.png", "b.png"]`, "<image><image>Where?", "(0.5, 1)")
	s, o := coordinateSettings(t, "qwen2_5_vl", "fractions", row)
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "a.jsonl:1", `"a.png" (40x20) or on image "b.png" (8x8)`)

	s, o = coordinateSettings(t, "qwen2_vl", "fractions", `{"image_sizes": 7, `+row[1:]) // this conversion needs no size
	if q := readQuestions(t, s, o)[0]; q.Answer != "(500, 1000)" || strings.Count(q.Row, "image_sizes") != 1 {
		t.Errorf("got %s in %s", q.Answer, q.Row)
	}
}

func TestExampleBoxOfTheInstructionIsNotConverted(t *testing.T) {
	o := imageOptions(t)
	s := imageSettings(t, o, "a.jsonl", imageRow(`["D.png"]`, "<image>Where?", "[5, 5, 25, 25]"))
	s.Instruction, s.Images.Coordinates, s.SequenceLength = "Answer in the form [1, 2, 11, 12].", "pixels", 256
	for q, err := range (QuestionReader{Images: NewImageTable(s)}).Read(t.Context(), s, o.Tokenizer) {
		must(t, err)
		if !strings.Contains(q.Prompt, "<|vision_end|>"+s.Instruction+"\n\nWhere?") || q.Answer != "[100, 100, 500, 500]" {
			t.Errorf("got %q and %q", q.Prompt, q.Answer)
		}
	}
}
