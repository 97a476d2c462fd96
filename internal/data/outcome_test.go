package data

import (
	"archive/zip"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

const (
	defaultMinKept = 0.95
	goodRow        = `{"prompt": "Q%d", "completion": "A%[1]d"}`
)

// tolerantSettings reads the directory d with the most tolerant values that init writes.
func tolerantSettings(t *testing.T, files map[string]string) Settings {
	t.Chdir(writeFiles(t, files))
	return Settings{
		Path: []string{"d"}, SequenceLength: 64, Tokenizer: TokenizerModel, CacheDir: t.TempDir(),
		MinKept: defaultMinKept, BadRows: skipBadRows, LongRows: dropLongRows, EmptyAnswers: skipEmptyAnswers,
	}
}

func labelledRows(reply, label string, n int) string {
	return numbered(`{"prompt": "`+reply+`? %d", "completion": "`+reply+`", "label": `+label+`}`, n)
}

func zipped(t *testing.T, name, content string) string {
	var archive strings.Builder
	w := zip.NewWriter(&archive)
	entry, err := w.Create(name)
	must(t, err)
	_, err = entry.Write([]byte(content))
	must(t, err)
	must(t, w.Close())
	return archive.String()
}

var advisedShare = regexp.MustCompile(`--set data\.min_kept=([\d.]+)`)

func TestLossesStopTheRunUntilTheAdviceIsFollowed(t *testing.T) {
	good, long := numbered(goodRow, 40), strings.Repeat("x", 100)
	rows := func(format string) map[string]string {
		return map[string]string{"d/a.jsonl": good + numbered(format, 10)}
	}
	for name, c := range map[string]struct {
		files map[string]string
		want  string
		edit  func(*Settings)
	}{
		"bad rows":      {rows("{broken %d"), "10 of 50 rows would be left out (10 skipped as bad)", nil},
		"long rows":     {rows(`{"prompt": "%d` + long + `", "completion": "A"}`), "(10 too long)", nil},
		"blank prompts": {rows(`{"prompt": "", "completion": "B%d"}`), "(10 with a blank or faulty prompt)", nil},
		"no answers":    {rows(`{"prompt": "R%d", "completion": ""}`), "(10 without an answer)", nil},
		"wrong answers": {rows(`{"prompt": "R%d", "completion": "B%[1]d", "label": false}`), "(10 marked as wrong)", nil},
		"prompts":       {rows(`{"prompt": "%d` + long + `", "completion": "A"}`), "(10 too long)", func(s *Settings) { *s = s.ForPrompts(8, "auto") }},
		"sample":        {rows("{broken %d"), "10 of 50 rows", func(s *Settings) { s.Limit = 5 }},
		"equal answers": {
			map[string]string{"d/a.jsonl": numbered(`{"prompt": "Q%d", "chosen": "A", "rejected": "B"}`, 9) +
				numbered(`{"prompt": "R%d", "chosen": "A", "rejected": "A"}`, 3)},
			"(3 with nothing to predict)", func(s *Settings) { s.Rows = rowdecode.PreferenceRows },
		},
		"class": {
			map[string]string{"d/a.jsonl": labelledRows("yes", "1", 100) + labelledRows("no", "1", 100) +
				numbered(`{"prompt": "%d`+long+`", "completion": "maybe"}`, 5)},
			`would be left out: "maybe" (5 rows)`, nil,
		},
		"class of prompts": {
			map[string]string{"d/a.jsonl": numbered(`{"prompt": "Y%d", "answer": "yes"}`, 200) + numbered(`{"prompt": "%d`+long+`", "answer": "no"}`, 5)},
			`would be left out: "no" (5 rows)`, func(s *Settings) { *s = s.ForPrompts(8, "auto") },
		},
		"no extension": {map[string]string{"d/a.jsonl": good, "d/part-00000": numbered(goodRow, 9)}, "but not d/part-00000", nil},
		"rotated log":  {map[string]string{"d/a.jsonl": good, "d/a.jsonl.1": numbered(goodRow, 9)}, "but not d/a.jsonl.1", nil},
		"rows as text": {map[string]string{"d/a.jsonl": good, "d/b.txt": numbered(goodRow, 9)}, "but not d/b.txt", nil},
		"zip":          {map[string]string{"d/a.jsonl": good, "d/b.zip": zipped(t, "b.jsonl", good)}, "but not d/b.zip", nil},
		"larger notes": {map[string]string{"d/train.jsonl": good, "d/notes.md": numbered("Note %d", 9000)}, "but not d/train.jsonl", nil},
		"smaller book": {
			map[string]string{"d/a.jsonl": numbered(goodRow, 3000), "d/book.txt": numbered("Line %d", 9000)}, "but not d/book.txt", nil,
		},
		"in no split": {
			map[string]string{"d/train.jsonl": good, "d/test.jsonl": pairRow, "d/more.jsonl": numbered(goodRow, 9)},
			"d/train.jsonl (1.5 KiB) would be read, but not d/more.jsonl", nil,
		},
		"other format": {map[string]string{"d/a.jsonl": good, "d/b.json": numbered(goodRow, 9)}, "but not d/b.json", nil},
		"archive":      {map[string]string{"d/a.jsonl": good, "d/b.jsonl.xz": long + long}, "but not d/b.jsonl.xz", nil},
		"source": {
			map[string]string{"d/a.jsonl": good, "d/b.json": numbered(goodRow, 9)},
			"but not d/b.json", func(s *Settings) { s.Path, s.Sources = nil, []Source{{Path: s.Path}} },
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, o := tolerantSettings(t, c.files), Options{Tokenizer: baseTokenizer(t, "")}
			if c.edit != nil {
				c.edit(&s)
			}
			var err error
			for range 2 { // the cache must not hide the problem
				_, err = Open(t.Context(), s, o)
				wantError(t, err, c.want, "data.min_kept")
			}
			if t.Failed() {
				return
			}
			s.MinKept, err = strconv.ParseFloat(advisedShare.FindStringSubmatch(err.Error())[1], 64)
			must(t, err)
			openLogged(t, s, o)
		})
	}
}

func TestOrdinaryFilesTrainWithoutAStop(t *testing.T) {
	rows := func(prefix string, n int) string { return numbered(strings.Replace(goodRow, "Q", prefix, 1), n) }
	splits := func(name string, n int) string {
		return numbered(`{"prompt": "`+name+`%d", "completion": "A", "split": "`+name+`"}`, n)
	}
	for name, c := range map[string]struct {
		files   map[string]string
		trained int
	}{
		"subjects": {map[string]string{
			"d/cardiology.jsonl": rows("c", 20), "d/oncology.jsonl": rows("o", 20), "d/blood_test.jsonl": rows("b", 5), "d/strength_training.jsonl": rows("s", 5),
		}, 50},
		"test file":       {map[string]string{"d/medqa.jsonl": rows("a", 20), "d/medqa_test.jsonl": rows("t", 20)}, 20},
		"test set":        {map[string]string{"d/chats.jsonl": rows("a", 20), "d/test_set.jsonl": rows("t", 20)}, 20},
		"split column":    {map[string]string{"d/a.jsonl": splits("train_sft", 20) + splits("test_sft", 20)}, 20},
		"script":          {map[string]string{"d/train.jsonl": rows("a", 20), "d/prepare.py": numbered("x = %d", 500), "d/requirements.txt": "torch"}, 20},
		"notes":           {map[string]string{"d/train.jsonl": rows("a", 20), "d/CHANGELOG.md": "Added rows.", "d/README.md": numbered("Line %d", 500)}, 20},
		"longer notes":    {map[string]string{"d/train.jsonl": rows("a", 20), "d/notes.md": numbered("Note %d", 500)}, 20},
		"backups":         {map[string]string{"d/a.jsonl": rows("a", 20), "d/a.jsonl.bak": rows("a", 19), "d/a.jsonl~": rows("a", 18)}, 20},
		"unpacked zip":    {map[string]string{"d/a.jsonl": rows("a", 20), "d/archive.zip": zipped(t, "x/a.jsonl", rows("a", 20))}, 20},
		"notebook":        {map[string]string{"d/a.jsonl": rows("a", 20), "d/view.ipynb": `{"cells": [` + strings.Repeat(`{"source": "x"}, `, 99) + `{}]}`}, 20},
		"copy as CSV":     {map[string]string{"d/a.jsonl": rows("a", 20), "d/flat.csv": "input,output\n" + numbered("a%d,A%[1]d", 20)}, 20},
		"longer CSV":      {map[string]string{"d/a.jsonl": rows("a", 20), "d/a.csv": "prompt,completion\n" + numbered("a%d,A%[1]d", 21)}, 41},
		"other answers":   {map[string]string{"d/a.jsonl": rows("a", 20), "d/a.csv": "prompt,completion\n" + numbered("a%d,B%[1]d", 20)}, 40},
		"statistics":      {map[string]string{"d/a.jsonl": rows("a", 20), "d/stats.json": `{"rows": 20, "note": "` + strings.Repeat("x", 300) + `"}`}, 20},
		"side table":      {map[string]string{"d/a.jsonl": rows("a", 20), "d/stats.csv": "rows,tokens\n20,400\n"}, 20},
		"label map":       {map[string]string{"d/a.jsonl": rows("a", 20), "d/labels.csv": "id,name\n0,a\n1,b\n"}, 20},
		"other layout":    {map[string]string{"d/a.jsonl": rows("a", 20), "d/b.csv": "instruction,output\nGo,Gone\n"}, 21},
		"camel case":      {map[string]string{"d/qaTrain.jsonl": rows("a", 20), "d/qaTest.jsonl": rows("t", 9)}, 20},
		"training text":   {map[string]string{"d/train.txt": numbered("Line %d", 200), "d/menu.csv": "a,b\n1,2\n3,4\n"}, 1},
		"copy as JSON":    {map[string]string{"d/a.jsonl": rows("a", 20), "d/a.json": rows("a", 20) + "\n\n"}, 20},
		"test as JSON":    {map[string]string{"d/a.jsonl": rows("a", 20), "d/eval.json": rows("e", 50)}, 20},
		"unsplit copy":    {map[string]string{"d/train.jsonl": rows("a", 20), "d/test.jsonl": rows("t", 9), "d/all.jsonl": rows("a", 20) + rows("t", 9)}, 20},
		"other copy":      {map[string]string{"d/train.jsonl": rows("aa", 20), "d/dev.jsonl": rows("tt", 9), "d/x.jsonl": rows("aaaa", 29)}, 20},
		"boolean classes": {map[string]string{"d/a.jsonl": labelledRows("Supported", "true", 20) + labelledRows("Refuted", "false", 20)}, 40},
		"two bad rows":    {map[string]string{"d/a.jsonl": rows("a", 8) + "{\n{\n"}, 8},
		"the share":       {map[string]string{"d/a.jsonl": rows("a", 95) + numbered("{broken %d", 5)}, 95},
		"empty lines":     {map[string]string{"d/a.jsonl": numbered(`{"text": "Line %d of the text"}`+"\n"+`{"text": ""}`, 20)}, 20},
	} {
		t.Run(name, func(t *testing.T) {
			s := tolerantSettings(t, c.files)
			s.WholeRows = true
			d, log := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, "")})
			if got := d.Rows(); got.Trained != c.trained {
				t.Errorf("%v, want %d trained\n%s", got, c.trained, log)
			}
		})
	}
}

func TestEvaluationStopsIfItLosesRows(t *testing.T) {
	s := tolerantSettings(t, map[string]string{"d/a.jsonl": numbered(goodRow, 20) + numbered(`{"prompt": "R%d", "completion": ""}`, 10)})
	o := Options{Tokenizer: baseTokenizer(t, "")}
	_, err := PrepareHeldOut(t.Context(), s, o.Tokenizer, nil)
	wantError(t, err, "10 of 30 rows would be left out")
	wantError(t, questionsError(t, s, o), "10 of 30 rows would be left out")
}

func TestTaskStopsIfItLosesAClass(t *testing.T) {
	wrong := labelledRows("maybe", "false", 5) + labelledRows("yes", "false", 1) // the latter shows that the label is no class
	s := tolerantSettings(t, map[string]string{"d/a.jsonl": labelledRows("yes", "true", 100) + labelledRows("never", "true", 100) + wrong})
	wantError(t, questionsError(t, s, Options{Tokenizer: baseTokenizer(t, "")}), `would be left out: "maybe" (5 rows)`)
}

func TestGRPOQuestionsNeedTheirSystemColumn(t *testing.T) {
	rows := numbered(`{"system": "Be brief.", "question": "Which is in set %d?", "answer": "fig"}`, 20)
	s, o := tolerantSettings(t, map[string]string{"d/a.jsonl": rows}).ForPrompts(8, "auto"), Options{Tokenizer: baseTokenizer(t, "")}
	for _, s.BuiltinRewards = range []bool{false, true} {
		_, err := Open(t.Context(), s, o)
		wantError(t, err, `the questions would be asked without column "system"`)
	}
}

func TestRewardEvaluationNeedsTheOptions(t *testing.T) {
	rows := numbered(`{"question": "Which is in set %d?", "choices": ["fig", "plum"], "answer": "B"}`, 20)
	s := tolerantSettings(t, map[string]string{"d/a.jsonl": rows}).ForPrompts(8, "auto")
	var err error
	for _, err = range (QuestionReader{Unanswered: true, Log: t.Logf}).Read(t.Context(), s, baseTokenizer(t, "")) {
	}
	wantError(t, err, `column "choices" would be left out`)
}

func TestPromptsNeedTheirSystemColumn(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	settings := func(system, prompt string) Settings {
		row := `{"system": "` + system + `", "prompt": "` + prompt + `Which is in set %d?", "completion": "fig"}`
		return tolerantSettings(t, map[string]string{"d/a.jsonl": numbered(row, 20)})
	}
	_, err := Open(t.Context(), settings("Be brief.", ""), o)
	wantError(t, err, `the questions would be asked without column "system"`)
	openLogged(t, settings("Be brief.", "Be brief. "), o)
	openLogged(t, settings("Online-A", ""), o)
}

func TestDetectedLayoutMustReadTheColumnsThatTheTaskNeeds(t *testing.T) {
	for name, c := range map[string]struct{ rows, problem, layout string }{
		"input":   {numbered(`{"prompt": "Summarize", "input": "Article %d", "completion": "S%[1]d"}`, 20), `column "input"`, "prompt_completion"},
		"summary": {numbered(`{"text": "Product %d was fine, says the article.", "summary": "No. %[1]d is fine."}`, 20), `column "summary"`, "text"},
		"passage": {
			numbered(`{"context": "The mill of town %d opened in May, and has since ground the whole valley's rye.", `+
				`"messages": [{"role": "user", "content": "When did mill %[1]d open?"}, {"role": "assistant", "content": "In spring."}]}`, 20),
			`column "context"`, "messages",
		},
		"label": {
			numbered(`{"text": "It was great, %d.", "label": "pos"}`+"\n"+`{"text": "It was awful, %[1]d.", "label": "neg"}`, 10), `column "label"`, "text",
		},
		"corpus":        {rows: numbered(`{"text": "Page %d of the web.", "url": "https://example.invalid/%[1]d", "title": "Page %[1]d"}`, 20)},
		"spare context": {rows: numbered(`{"prompt": "Q%d", "context": "From part %[1]d", "completion": "A%[1]d"}`, 20)},
	} {
		t.Run(name, func(t *testing.T) {
			s, o := tolerantSettings(t, map[string]string{"d/a.jsonl": c.rows}), Options{Tokenizer: baseTokenizer(t, chatMLTemplate)}
			s.TextKey, s.WholeRows = "text", true
			if c.problem != "" {
				for range 2 { // the cache must not hide the problem
					_, err := Open(t.Context(), s, o)
					wantError(t, err, c.problem, "set data.rows to "+c.layout)
				}
				s.Rows = c.layout
			}
			if d, log := openLogged(t, s, o); d.Rows().Trained != 20 {
				t.Errorf("%v, want 20 trained\n%s", d.Rows(), log)
			}
		})
	}
}

func TestLargeSideTablesCountAsLeftOut(t *testing.T) {
	table := "de,en\n" + numbered("Schiff %d,Ship %[1]d", 20)
	s := tolerantSettings(t, map[string]string{"d/a.jsonl": numbered(goodRow, 20), "d/b.csv": table})
	_, err := Open(t.Context(), s, Options{Tokenizer: baseTokenizer(t, "")})
	wantError(t, err, "would be read, but not d/b.csv")
}

func TestPairsAndPromptsMustReadTheColumnsThatTheTaskNeeds(t *testing.T) {
	for _, c := range []struct {
		row, column string
		set         func(*Settings)
	}{
		{
			`{"prompt": "Summarize", "passage": "The long article %d", "chosen": "S%[1]d", "rejected": "No"}`,
			"passage", func(s *Settings) { s.Rows = "preference" },
		},
		{
			`{"question": "Lot %d?", "choices": ["a ripe fig", "a ripe plum"], "answer": "B"}`,
			"choices", func(s *Settings) { s.CompletionLength = 8 },
		},
	} {
		s, o := tolerantSettings(t, map[string]string{"d/a.jsonl": numbered(c.row, 20)}), Options{Tokenizer: baseTokenizer(t, "")}
		c.set(&s)
		_, err := Open(t.Context(), s, o)
		wantError(t, err, `column "`+c.column+`" would be left out`, "add unused_data to data.allow")
		s.Allow = []string{AllowUnusedData}
		openLogged(t, s, o)
	}
}

func TestFolderStopsIfOnlyItsNotesOrCaptionsWouldBeRead(t *testing.T) {
	large := strings.Repeat("\x00", 4000)
	captioned := func(extension string, media int) map[string]string {
		files := map[string]string{}
		for i := range 12 {
			files[fmt.Sprintf("d/labels/%d.txt", i)] = "A caption."
			if i < media {
				files[fmt.Sprintf("d/media/%d%s", i, extension)] = "x"
			}
		}
		return files
	}
	for name, c := range map[string]struct {
		files   map[string]string
		problem string
	}{
		"pickle":         {map[string]string{"d/README.md": "Our data.", "d/load.py": "x = 1", "d/rows.pickle": large}, "but not d/rows.pickle"},
		"images":         {map[string]string{"d/README.md": "![](data/a.png)", "d/data/a.png": large}, "but not d/data/a.png"},
		"clips":          {map[string]string{"d/notes.md": "Our clips.", "d/left/a.mp4": large}, "but not d/left/a.mp4"},
		"missing images": {captioned(".jpg", 11), "has 11 images"},
		"video captions": {captioned(".mp4", 12), "has 12 videos"},
		"a few figures":  {captioned(".jpg", 4), ""},
		"illustrated":    {map[string]string{"d/book.md": "![](a.png)", "d/a.png": large}, ""},
		"book":           {map[string]string{"d/book.txt": "A story.", "d/book.pdf": large}, ""},
		"code":           {map[string]string{"d/main.py": numbered("x = %d", 100), "d/logo.png": large}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := tolerantSettings(t, c.files)
			_, err := newCorpus(t.Context(), s, nil, nil)
			if c.problem != "" {
				wantError(t, err, c.problem, "add unused_data to data.allow")
				s.Allow = []string{AllowUnusedData}
				_, err = newCorpus(t.Context(), s, nil, nil)
			}
			must(t, err)
		})
	}
}

func TestHoldoutOfAFewFilesKeepsMostOfTheText(t *testing.T) {
	files := map[string]string{"d/book.txt": numbered("Line %d", 500), "d/a.txt": "A short note.", "d/b.txt": "Another short note."}
	for _, asSource := range []bool{false, true} {
		s, corrected := tolerantSettings(t, files), 0
		if asSource {
			s.Path, s.Sources = nil, []Source{{Path: s.Path}}
		}
		for seed := range 20 {
			s.Holdout, s.Seed = 0.3, int64(seed)
			c, err := newCorpus(t.Context(), s, nil, nil)
			must(t, err)
			must(t, c.split.choose(t.Context(), digestOf{}))
			if n := c.scanned.Stats; n.HeldOutBytes == 0 || n.HeldOutBytes > n.TextBytes/2 {
				t.Errorf("seed %d holds out %d of %d bytes", seed, n.HeldOutBytes, n.TextBytes)
			}
			corrected += len(c.Corrections.Names)
		}
		if corrected == 0 {
			t.Error("no seed drew the book")
		}
	}
}

func TestTextBesideAnExampleIsNotTrained(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, promptingTemplate)}
	for row, text := range map[string]string{alpacaRow: "### Instruction: Translate. ### Response: Hello", pingRow: "A passage on another subject."} {
		want, _ := openLogged(t, rowSettings(t, "a.jsonl", row), o)
		got, log := openLogged(t, rowSettings(t, "a.jsonl", withColumns(row, `"text": "`+text+`"`)), o)
		if markedText(got) != markedText(want) || got.Corrections() == nil || strings.Contains(log, "warning") != (row == pingRow) {
			t.Errorf("trained %q with the corrections %q, want %q\n%s", markedText(got), got.Corrections(), markedText(want), log)
		}
	}
}

func TestChatsBelowPlainTextStopTheRun(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, promptingTemplate)}
	const passage = `"text": "A passage on another subject."`
	for _, example := range []string{withColumns(pingRow, passage), `{` + passage + `, "completion": "Another reply."}`} {
		s := tolerantSettings(t, map[string]string{"d/a.jsonl": numbered(`{"text": "Line %d of the text", "context": "c"}`, 20) + example})
		s.WholeRows = true
		for range 2 { // the cache must not hide the problem
			_, err := Open(t.Context(), s, o)
			wantError(t, err, "would be read as plain text, without its column", "set data.rows to text")
		}
		s.Rows = "text"
		openLogged(t, s, o)
	}
}

func TestTiesAreLeftOutByChoice(t *testing.T) {
	const row = `{"p": "Q%d", "a": "A", "b": "B", "winner": `
	s := tolerantSettings(t, map[string]string{"d/a.jsonl": numbered(row+`"a"}`, 20) + numbered(row+`"tie"}`, 10)})
	s.Template = rowdecode.Template{
		Prompt: "{{ p }}", Chosen: "{{ [a, b] | pick(winner, ['a', 'b']) | text }}", Rejected: "{{ [b, a] | pick(winner, ['a', 'b']) | text }}",
	}
	d, _ := openLogged(t, s, Options{Tokenizer: baseTokenizer(t, "")})
	checkRows(t, "pairs", d.Rows(), rowcount.Counts{Read: 30, Trained: 20, LeftOut: leftOut{rowcount.NoTarget: 10}})
}

func TestLimitDrawsTheSampleOfOneSource(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	s := tolerantSettings(t, map[string]string{"d/a.jsonl": numbered(goodRow, 300), "v.jsonl": numbered(`{"prompt": "V%d", "completion": "A"}`, 30)})
	s.Validation = []string{"v.jsonl"}
	source := s
	source.Path, source.Sources = nil, []Source{{Path: s.Path, Limit: 20}}
	want, _ := openLogged(t, source, o)
	s.Limit = 20
	for _, what := range []string{"fresh", "cached"} {
		d, _ := openLogged(t, s, o)
		checkRows(t, what, d.Rows(), rowcount.Counts{Read: 330, Trained: 20, HeldOut: 30, LeftOut: leftOut{rowcount.NotSampled: 280}})
		if markedText(d) != markedText(want) {
			t.Errorf("%s: trained %q, want %q", what, markedText(d), markedText(want))
		}
	}
	s.Seed++
	if other, _ := openLogged(t, s, o); markedText(other) == markedText(want) {
		t.Error("another seed draws the same sample")
	}
}

func TestCSVWithoutHeaderKeepsItsFirstRow(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, "")}
	for _, content := range []string{"a,1\nb,2\n", "column_1,column_2\na,1\nb,2\n", "a\t1\nb\t2\n"} {
		s := rowSettings(t, "a.csv", content)
		s.Template = rowdecode.Template{Prompt: "{{ column_1 }}:", Completion: "{{ column_2 }}"}
		if d, _ := openLogged(t, s, o); markedText(d) != "a:[1<|endoftext|>]b:[2<|endoftext|>]" {
			t.Errorf("%q: trained %q", content, markedText(d))
		}
	}
}

// drawDamage returns a directory with n rows of goodRow, to which it adds stray files, columns and damaged rows.
func drawDamage(r *rand.Rand, n int) (files map[string]string, damaged int) {
	pick := func(all ...string) string { return all[r.IntN(len(all))] }
	var columns []string
	for range r.IntN(3) {
		columns = append(columns, pick(`"id": 7`, `"text": "Some other words here."`, `"docker_image": "python:3.11"`, `"label": true`,
			`"source": "web"`, `"split": "train_sft"`, `"url": "https://example.invalid/page"`, `"score": 0.5`))
	}
	rate := []float64{0, 0.02, 0.05, 0.3}[r.IntN(4)]
	var content strings.Builder
	for i := range n {
		row := fmt.Sprintf(goodRow+"\n", i)
		if r.Float64() < rate {
			damaged++
			row = pick(`{"prompt": "cut`, `{"prompt": "", "completion": "X"}`, `{"prompt": "X", "completion": ""}`, `{"prompt": "X", "completion": null}`,
				`{"prompt": "X`+strconv.Itoa(i)+`", "completion": "X", "label": false}`, `{"prompt": "`+strings.Repeat("X", 99)+`", "completion": "X"}`, `[1]`) + "\n"
		} else if columns != nil {
			row = withColumns(row, strings.Join(columns, ", "))
		}
		content.WriteString(row)
	}
	files = map[string]string{"d/" + pick("train.jsonl", "qa.jsonl", "data/train.jsonl", "qa.json"): content.String()}
	lines := []int{1, 20, 2000}[r.IntN(3)]
	strays := map[string]string{
		"README.md": numbered("X %d", lines), "notes.md": numbered("X %d", lines), "todo.txt": numbered("X %d", lines),
		"prepare.py": numbered("X = %d", lines), "stats.json": `{"X": 1}`, "scores.csv": "X,Y\n" + numbered("%d,1", lines),
		"test.jsonl": numbered(`{"prompt": "X%d", "completion": "X"}`, lines), "logo.png": "X", ".cache/a.jsonl": `{"text": "X"}`,
	}
	for range r.IntN(4) {
		name := pick(slices.Sorted(maps.Keys(strays))...)
		files["d/"+name] = strays[name]
	}
	return files, damaged
}

// A run trains the clean examples, or stops, or has left out less than the share and says so.
func TestStrayFilesColumnsAndDamageNeverTrainSilently(t *testing.T) {
	const seeds, n = 120, 100
	o := Options{Tokenizer: baseTokenizer(t, "")}
	clean := regexp.MustCompile(`^Q(\d+)A(\d+)<\|endoftext\|>$`)
	outcomes := map[string]int{}
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			files, damaged := drawDamage(rand.New(rand.NewPCG(seed, 0)), n)
			var l lines
			o.Log = l.log
			d, err := Open(t.Context(), tolerantSettings(t, files), o)
			if err != nil {
				outcomes["stopped"]++
				return
			}
			defer d.Close()
			trained := map[string]bool{}
			for prompt, reply := range d.Train.Exchanges() {
				var example []byte
				for _, id := range slices.Concat(prompt, reply) {
					example = append(example, d.Tokenizer.TokenBytes(id)...)
				}
				if m := clean.FindStringSubmatch(string(example)); m == nil || m[1] != m[2] {
					t.Fatalf("trained %q of %q", example, slices.Sorted(maps.Keys(files)))
				}
				trained[string(example)] = true
			}
			if len(trained) != n-damaged || len(trained) < defaultMinKept*n || d.Rows().TotalLeftOut() < damaged ||
				damaged > 0 && !regexp.MustCompile(`left out|skipp|dropped`).MatchString(l.String()) {
				t.Fatalf("%d rows of %q are damaged, and %d trained; %v\n%s", damaged, slices.Sorted(maps.Keys(files)), len(trained), d.Rows(), l.String())
			}
			outcomes[map[bool]string{true: "all", false: "most"}[damaged == 0]]++
		})
	}
	if min(outcomes["stopped"], outcomes["all"], outcomes["most"]) < seeds/10 {
		t.Errorf("the outcomes are %v; each should be common", outcomes)
	}
}
