package data

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/dataset"
)

func TestClassFolderJudgesFilesByContent(t *testing.T) {
	o := videoOptions(t, "qwen2_vl")
	s := imageSettings(t, o, "a.jsonl", "")
	dir := filepath.Join(filepath.Dir(s.Path[0]), "classes")
	write := func(name, content string) {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
	}
	write("red/a.png", testImages["A.png"])
	write("red/b.jfif", testImages["B.png"])
	write("blue/download", testImages["C.png"])
	write("blue/Thumbs.db", "no image")
	s.Path, s.Images.Column = []string{dir}, "image"
	s.Template.Prompt, s.Template.Completion, s.Template.Chat = "Which?", "{{ label }}", true
	if d, log := openLogged(t, s, o); d.Stats.Images != 3 || !strings.Contains(log, "leaving out 1 file") ||
		!slices.Contains(d.Corrections(), contentCorrection) {
		t.Errorf("got %+v, the corrections %q and the log %q", d.Stats, d.Corrections(), log)
	}
	write("blue/photo", "\x00\x00\x00\x1cftypavif")
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "blue/photo", "AVIF", "magick")
}

func TestClassFolderReadsItsTrainingImagesOrStops(t *testing.T) {
	const perFolder = 10
	for name, c := range map[string]struct {
		folders    string
		texts      map[string]string
		classes    int // 0 if the text is read
		correction string
		problem    string
	}{
		"plain":            {folders: "cat train", classes: 2},
		"notes":            {folders: "cat dog", texts: map[string]string{"notes.txt": "Taken in May."}, classes: 2},
		"illustrated text": {folders: "one two", texts: map[string]string{"book.md": "![A figure](one/1.png)"}},
		"unlabelled test":  {folders: "train/cat train/dog test", classes: 2},
		"splits by words":  {folders: "training_set/cat training_set/dog test_set/cat", classes: 2, correction: classSplitCorrection},
		"subjects":         {folders: "blood_test/low xray/clear", classes: 2},
		"digits":           {folders: "train/0 train/1 test/0", classes: 2},
		"frames":           {folders: "jump/0001 jump/0002 run/0001", problem: `would be "0001", but its class may be "jump"`},
		"masks":            {folders: "cat/images cat/masks dog/images", problem: `would be "images", which is no class`},
		"no class":         {folders: "cat dog .", problem: "10 of 30 images would be left out"},
		"test as a class":  {folders: "cat dog test", problem: "such as d/test/0.png"},
		"no split":         {folders: "train/cat train/dog more/cat", problem: "such as d/more/cat/0.png"},
		"captions":         {folders: ".", texts: map[string]string{"0.txt": "A cat.", "1.txt": "A dog."}, problem: "metadata.jsonl"},
	} {
		t.Run(name, func(t *testing.T) {
			files := map[string]string{}
			for folder := range strings.FieldsSeq(c.folders) {
				for i := range perFolder {
					files[fmt.Sprintf("d/%s/%d.png", folder, i)] = testImages["A.png"]
				}
			}
			for name, content := range c.texts {
				files["d/"+name] = content
			}
			s := tolerantSettings(t, files)
			corpus, err := newCorpus(t.Context(), s, nil, nil)
			if c.problem != "" {
				wantError(t, err, c.problem)
				s.MinKept = 0 // as in a stored run
				_, err = newCorpus(t.Context(), s, nil, nil)
				must(t, err)
				return
			}
			must(t, err)
			read := len(slices.Collect(s.RawRows(t.Context())))
			if read != c.classes*perFolder || strings.Join(corpus.Corrections.Names, "") != c.correction {
				t.Errorf("read %d rows with the corrections %q, want %d with %q", read, corpus.Corrections.Names, c.classes*perFolder, c.correction)
			}
		})
	}
}

func TestFoldersOfMediaAreListedAsRows(t *testing.T) {
	for _, c := range []struct {
		files string
		use   dataset.Use
		want  string
	}{
		{"jump/a.mp4 run/b.avi", dataset.Training, `{"video":"jump/a.mp4","label":"jump"} {"video":"run/b.avi","label":"run"}`},
		{"a.png b.png", dataset.Testing, `{"image":"a.png"} {"image":"b.png"}`},
		{"a.png b.png", dataset.Training, ""},
	} {
		files := map[string]string{}
		for name := range strings.FieldsSeq(c.files) {
			files["d/"+name] = "content"
		}
		s := tolerantSettings(t, files)
		w := walker{ctx: t.Context(), seen: map[string]bool{}}
		w.directory(s.Path[0])
		lists, err := s.listClassFolder(s.Path[0], &w, c.use, t.Logf)
		must(t, err)
		var got []byte
		if lists != nil {
			got, _ = os.ReadFile(lists[0].path)
		}
		if strings.Join(strings.Fields(string(got)), " ") != c.want {
			t.Errorf("%s: got %s", c.files, got)
		}
	}
}
