package data

import (
	"fmt"
	"strings"
	"testing"
)

const testCard = "---\nconfigs:\n- config_name: default\n  data_files: [{split: train, path: a.jsonl}, {split: test, path: b.jsonl}]\n---\n"

func TestFolderSelection(t *testing.T) {
	const state = `{"_data_files": [{"filename": "d.arrow"}]}`
	for _, c := range []struct {
		files, path, validation, task string
		want, warning                 string // validation files follow a bar
		corrected                     bool
	}{
		{files: "d/test.csv d/train.csv", path: "d", want: "d/train.csv", corrected: true},
		{files: "d/test.csv d/train.csv", path: "d/test.csv", want: "d/test.csv"},
		{files: "d/test.csv d/train.csv", path: "d d/test.csv", want: "d/test.csv d/train.csv"},
		{files: "d/test.csv d/train.csv", path: "d/*.csv", want: "d/train.csv", warning: "leaving out test.csv", corrected: true},
		{files: "d/test/a.csv d/train/a.csv", path: "d/*", want: "d/train/a.csv", warning: "leaving out test/a.csv", corrected: true},
		{files: "d/.env d/._a.csv d/a.csv", path: "d/*", want: "d/a.csv"},
		{files: ".d/.a.csv .d/b.csv", path: ".d/.*", want: ".d/.a.csv"},
		{files: "d/test.csv d/train.csv", path: "d/*.csv", validation: "d/test.csv", want: "d/train.csv | d/test.csv"},
		{files: "d/dev.csv d/test.csv d/train.csv", path: "d", validation: "d", want: "d/train.csv | d/dev.csv", corrected: true},
		{files: "d/extra.csv d/train.csv d/val.csv", path: "d", validation: "d/val.csv", want: "d/extra.csv d/train.csv | d/val.csv"},
		{files: "test/a.csv test/b.csv", path: "test", want: "test/a.csv test/b.csv"},
		{files: "d/a_test.go d/test/x.py d/train.py", path: "d", want: "d/a_test.go d/test/x.py d/train.py"},
		{files: "d/a.json d/dataset_info.json", path: "d", want: "d/a.json"},
		{files: "d/licenses_test.csv d/licenses_train.csv", path: "d", want: "d/licenses_train.csv", corrected: true},

		{files: "d/a.csv d/quiz.csv", path: "d", task: "d/quiz.csv", want: "d/a.csv", corrected: true},
		{files: "d/a.csv d/quiz.csv", path: "d/a.csv d/quiz.csv", task: "./d/../d/q*", want: "d/a.csv", corrected: true},
		{files: "d/test.csv d/train.csv", path: "d", task: "d", want: "d/train.csv", corrected: true},
		{files: "d/test.csv d/train.csv", path: "d", task: "d/train.csv", want: "d/train.csv", corrected: true},
		{files: "d/a.csv", path: "d", task: "d/a.csv", want: "d/a.csv"},

		{files: "d/README.md d/a.jsonl d/b.jsonl d/make.py", path: "d", want: "d/a.jsonl", corrected: true},
		{files: "d/README.md d/a.jsonl d/b.jsonl d/c.jsonl", path: "d", want: "d/a.jsonl", warning: "ignoring c.jsonl", corrected: true},
		{files: "d/README.md d/a.jsonl d/b.jsonl", path: "d", validation: "d/b.jsonl", want: "d/a.jsonl | d/b.jsonl"},
		{files: "d/README.md d/a.jsonl", path: "d", want: "d/a.jsonl"},
		{files: "d/.huggingface.yaml d/a.jsonl d/b.jsonl", path: "d", want: "d/a.jsonl", corrected: true},
		{files: "d/a.jsonl d/b.jsonl.xz d/c.zip", path: "d", want: "d/a.jsonl", warning: "ignoring b.jsonl.xz, in"},
		{files: "d/a.jsonl d/a.jsonl.xz", path: "d", want: "d/a.jsonl"},
		{files: "d/x/README.md d/x/a.jsonl d/x/b.jsonl d/y.jsonl", path: "d", want: "d/x/a.jsonl d/y.jsonl", corrected: true},
		{files: "d/cache-1.arrow d/d.arrow d/dataset_info.json d/state.json", path: "d", want: "d/d.arrow"},
		{files: "d/dataset_dict.json d/test/d.arrow d/test/state.json d/train/d.arrow d/train/state.json", path: "d", validation: "d", want: "d/train/d.arrow | d/test/d.arrow", corrected: true},
		{files: "d/test/d.arrow d/test/state.json d/train/cache-1.arrow d/train/d.arrow d/train/state.json", path: "d", want: "d/train/d.arrow", corrected: true},
	} {
		t.Run(fmt.Sprint(c.files, ":", c.path, ":", c.validation, ":", c.task), func(t *testing.T) {
			files := map[string]string{}
			for name := range strings.FieldsSeq(c.files) {
				base := name[strings.LastIndex(name, "/")+1:]
				files[name] = map[string]string{"README.md": testCard, ".huggingface.yaml": strings.Trim(testCard, "-\n"), "state.json": state, "dataset_dict.json": `{"splits": ["train", "test"]}`}[base]
			}
			t.Chdir(writeFiles(t, files))
			var l lines
			s := Settings{Path: strings.Fields(c.path), Validation: strings.Fields(c.validation)}
			docs, err := newTrainingCorpus(t.Context(), s,
				indexTask(t.Context(), s, TaskRows{Path: strings.Fields(c.task)}, nil, l.log), nil, l.log)
			must(t, err)
			var got []string
			for i, f := range docs.files {
				if f.validation && !docs.files[i-1].validation {
					got = append(got, "|")
				}
				got = append(got, f.path)
			}
			if strings.Join(got, " ") != c.want || (docs.Corrections.Names != nil) != c.corrected {
				t.Errorf("got %s with the corrections %q, want %s", got, docs.Corrections.Names, c.want)
			}
			if log := l.String(); strings.Contains(log, "warning") != (c.warning != "") || !strings.Contains(log, c.warning) {
				t.Errorf("logged %q, want the warning %q", log, c.warning)
			}
		})
	}
}

func TestMissingPathGivesHubForm(t *testing.T) {
	_, err := listPath(t, Settings{Path: []string{"demo/keys"}})
	wantError(t, err, "no such file", "write hf://datasets/demo/keys")
}
