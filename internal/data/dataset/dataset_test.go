package dataset

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// folderOf returns a folder with the given names and, in pairs, further files and their text.
func folderOf(names string, files ...string) Folder {
	all := map[string]string{}
	for name := range strings.FieldsSeq(names) {
		all[name] = ""
	}
	for pair := range slices.Chunk(files, 2) {
		all[pair[0]] = pair[1]
	}
	return Folder{slices.Sorted(maps.Keys(all)), func(name string) ([]byte, error) { return []byte(all[name]), nil }}
}

func card(configs string) []string {
	return []string{cardFile, "---\nlicense: mit\nconfigs:\n" + configs + "\n---\n# Title\n"}
}

// outcome is the selected files and any warnings, or the error.
func outcome(s Selection, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	return strings.Join(append([]string{strings.Join(slices.Sorted(slices.Values(s.Files)), " ")}, s.AllWarnings()...), "; warning: ")
}

// check compares an outcome; only the start of an error or warning has to match.
func check(t *testing.T, name, got, want string) {
	t.Helper()
	if got != want && !(strings.Contains(want, ": ") && strings.HasPrefix(got, want)) {
		t.Errorf("%s:\ngot  %s\nwant %s", name, got, want)
	}
}

func TestByName(t *testing.T) {
	const all = ""
	isSource := func(name string) bool { return strings.HasSuffix(name, ".md") }
	for _, c := range []struct {
		names string
		use   Use
		want  string
	}{
		{"test.csv train.csv val.csv", Training, "train.csv"},
		{"test.csv train.csv val.csv", Validation, "val.csv"},
		{"test.csv train.csv val.csv", Testing, "test.csv"},
		{"dev.csv train.csv", Testing, "dev.csv"},
		{"Test.csv Train.csv", Training, "Train.csv"},
		{"chats_eval.jsonl.gz chats_training.jsonl.gz", Training, "chats_training.jsonl.gz"},
		{"test1.json train1.json train2.json", Training, "train1.json train2.json"},
		{"testing/a.csv train/a.csv train/test_cases.csv", Training, "train/a.csv train/test_cases.csv"},
		{"training_data/test.csv training_data/train.csv", Training, "training_data/train.csv"},
		{"test_sft-00000-of-00001.parquet train_sft-00000-of-00001.parquet", Training, "train_sft-00000-of-00001.parquet"},
		{"wiki.test.txt wiki.train.txt wiki.valid.txt", Training, "wiki.train.txt"},
		{"all.csv test.csv train.csv", Training, "train.csv; warning: ignoring all.csv"},
		{"a.csv b.csv test.csv", Training, "a.csv b.csv"},
		{"dev_chats.csv prod_chats.csv", Training, "dev_chats.csv prod_chats.csv; warning: training on dev_chats.csv"},
		{"test.csv", Training, "test.csv; warning: training on test.csv"},
		{"test/a.md train/a.md", Training, "train/a.md"},
		{"a.md b.md c.md test.txt train.txt", Training, "a.md b.md c.md train.txt"},
		{"holdout.csv train.csv", Training, "train.csv"},
		{"holdout.csv train.csv", Validation, "holdout.csv"},
		{"a.csv held_out.csv", Training, "a.csv"},
		{"a.csv evals.csv", Training, "a.csv"},
		{"testSet.csv trainSet.csv validate.csv", Training, "trainSet.csv"},
		{"qa_traindata.csv qa_valdata.csv", Training, "qa_traindata.csv"},
		{"tests/a.csv train/a.csv", Training, "train/a.csv"},
		{"split=test/a.parquet split=train/a.parquet", Training, "split=train/a.parquet"},
		{"qa(test).csv qa(train).csv", Training, "qa(train).csv"},
		{"training_data/a_test.csv training_data/a_train.csv", Training, "training_data/a_train.csv"},
		{"train/a.csv train/test.csv", Training, "train/a.csv"},
		{"medqa.csv medqa_test.csv", Training, "medqa.csv"},
		{"chats.csv test_set.csv", Training, "chats.csv"},
		{"final_test.csv raw.csv sft_train.csv", Training, "sft_train.csv; warning: ignoring raw.csv"},
		{"a.csv blood_test.csv strength_training.csv", Training, "a.csv blood_test.csv strength_training.csv; warning: training on blood_test.csv"},
		// No mix of splits.
		{"devops.csv threshold_outliers.csv train.csv unit_tests.csv", Training, all},
		{"testdata/a.txt tests/a.txt train/a.txt", Training, all},
		{"extra.csv train.csv", Training, all},
		{"contest.csv latest.csv train.csv values.csv", Training, all},
		{"a.csv test.csv val.csv", Validation, all},
		{"a.txt b.txt blood-test.txt c.txt dog-training.txt", Training, all},
		{"evaluation.md install.md training.md", Training, all},
		{"a.md b.md c.md test/d.md train/e.md", Training, all},
	} {
		if c.want == all {
			c.want = c.names
		}
		check(t, c.names, outcome(ByName(strings.Fields(c.names), c.use, isSource), nil), c.want)
	}
}

const (
	twoSplits  = "- config_name: default\n  data_files:\n  - {split: train, path: [a.jsonl, ./more/*]}\n  - {split: test, path: b.jsonl}"
	twoConfigs = "- {config_name: en, data_dir: en}\n- {config_name: fr, data_dir: fr}"
	state      = `{"_data_files": [{"filename": "data-0.arrow"}]}`
)

var savedDict = []string{dictFile, `{"splits": ["train", "test"]}`, "train/state.json", state, "test/state.json", state}

func TestDescribed(t *testing.T) {
	for name, c := range map[string]struct {
		folder Folder
		use    Use
		want   string
	}{
		"card":                {folderOf("a.jsonl b.jsonl more/c.jsonl more/.d.jsonl", card(twoSplits)...), Training, "a.jsonl more/c.jsonl"},
		"card for validation": {folderOf("a.jsonl b.jsonl", card(twoSplits)...), Validation, "b.jsonl"},
		"card from Windows": {
			folderOf("a.jsonl b.jsonl", cardFile, "\uFEFF"+strings.ReplaceAll(card(twoSplits)[1], "\n", "\r\n")),
			Training,
			"a.jsonl",
		},
		"card against names":          {folderOf("test.csv train.csv", card("- {config_name: x, data_files: test.csv}")...), Training, "test.csv"},
		"card of other files":         {folderOf("x.csv", card(twoSplits)...), Training, "none"},
		"only test is there":          {folderOf("b.jsonl", card(twoSplits)...), Training, "error: the files of the split train are missing"},
		"no default":                  {folderOf("en/test.csv en/train.csv fr/train.csv", card(twoConfigs)...), Training, "en/train.csv fr/train.csv; warning: reading the configurations en, fr together"},
		"one configuration there":     {folderOf("en/train.csv", card(twoConfigs)...), Training, "en/train.csv"},
		"several training splits":     {folderOf("a.csv b.csv", card("- {config_name: x, data_files: [{split: train_sft, path: a.csv}, {split: train_gen, path: b.csv}]}")...), Training, "a.csv b.csv; warning: reading the splits train_gen, train_sft together"},
		"listed file missing":         {folderOf("b.jsonl more/c.jsonl", card(twoSplits)...), Training, "more/c.jsonl; warning: the card lists a.jsonl, which the dataset lacks"},
		"listed archive":              {folderOf("a.jsonl more/c.jsonl.xz more/make.py", card(twoSplits)...), Training, "a.jsonl; warning: ignoring more/c.jsonl.xz, in"},
		"hidden card":                 {folderOf("a.jsonl b.jsonl", append(card(twoSplits), HiddenCard, "configs:\n- {config_name: x, data_files: b.jsonl}")...), Training, "b.jsonl"},
		"hidden card without configs": {folderOf("a.jsonl b.jsonl", append(card(twoSplits), HiddenCard, "license: mit")...), Training, "a.jsonl"},
		"reader option":               {folderOf("a.csv", card("- {config_name: x, data_files: a.csv, sep: ';', skiprows: 2}")...), Training, "a.csv; warning: ignoring the reader options in README.md (skiprows)"},
		"broken card":                 {folderOf("a.csv", card("- {config_name: [")...), Training, "error: README.md: configs: yaml: line"},
		"entry without path":          {folderOf("a.csv", card("- {config_name: x, data_files: [{split: a}]}")...), Training, "error: README.md: configs: line 4"},
		"old card":                    {folderOf("a.csv", card("- en\n- fr")...), Training, "none"},
		"plain README":                {folderOf("a.csv", cardFile, "---\nnot: [yaml\n---\n"), Training, "none"},
		"Dataset":                     {folderOf("cache-1.arrow data-0.arrow dataset_info.json", stateFile, state), Training, "data-0.arrow"},
		"missing shard":               {folderOf("", stateFile, state), Training, "error: state.json lists data-0.arrow, which is missing"},
		"other state.json":            {folderOf("a.json", stateFile, "[1]"), Training, "none"},
		"DatasetDict":                 {folderOf("test/data-0.arrow train/data-0.arrow", savedDict...), Testing, "test/data-0.arrow"},
		"ambiguous splits": {
			folderOf("a/data-0.arrow test/data-0.arrow", dictFile, `{"splits": ["a", "test"]}`, "a/state.json", state, "test/state.json", state),
			Training, "error: the dataset has the splits a, test",
		},
	} {
		got := "none"
		if s, err := c.folder.Described(c.use); err != nil {
			got = outcome(Selection{}, err)
		} else if s != nil {
			got = outcome(*s, nil)
		}
		check(t, name, got, c.want)
	}
}

func TestSelect(t *testing.T) {
	sharded := folderOf("README.md data/test_sft-00000-of-00001.parquet data/train_gen-00000-of-00001.parquet data/train_sft-00000-of-00001.parquet")
	configured := folderOf("en/test.csv en/train.csv fr/train.csv", card(twoConfigs)...)
	converted := folderOf(".gitattributes en/test/0000.parquet en/train_gen/0000.parquet en/train_sft/0000.parquet en/train_sft/0001.parquet fr/partial-train/0000.parquet")
	for _, c := range []struct {
		suffix string
		repo   Folder
		use    Use
		want   string
	}{
		{"", folderOf(".gitattributes LICENSE.txt README.md data.json make.py"), Training, "data.json"},
		{"", folderOf("a.csv a.parquet __MACOSX/b.csv"), Training, "a.parquet"},
		{"", folderOf("test.jsonl train.jsonl valid.jsonl"), Validation, "valid.jsonl"},
		{"", folderOf("train.jsonl"), Testing, "train.jsonl"},
		{"", folderOf("test.jsonl"), Training, "error: choose a split with split=NAME after a ?, one of: test"},
		{"", folderOf("test/data-0.arrow train/data-0.arrow", savedDict...), Training, "train/data-0.arrow"},
		{"", folderOf("data.zip"), Training, "error: there are no files in a supported format"},
		{"", folderOf("keys.py raw.csv"), Training, "error: the dataset is built by the script keys.py"},
		{"/raw.csv", folderOf("keys.py raw.csv"), Training, "raw.csv"},
		{"", sharded, Training, "error: choose a split with split=NAME after a ?, one of: test_sft, train_gen, train_sft"},
		{"", sharded, Validation, "data/test_sft-00000-of-00001.parquet"},
		{"?split=train_sft", sharded, Training, "data/train_sft-00000-of-00001.parquet"},
		{"?split=train", sharded, Training, `error: there is no split "train"`},
		{"?config=en", sharded, Training, "error: the dataset's card has no configurations"},
		{"", configured, Training, "error: choose a configuration with config=NAME after a ?, one of: en, fr"},
		{"?config=de", configured, Training, `error: there is no configuration "de"`},
		{"?config=en&split=test", configured, Training, "en/test.csv"},
		{"/en", configured, Training, "en/train.csv"},
		{"/??/train.*", configured, Training, "en/train.csv fr/train.csv"},
		{"/en/*", configured, Training, "en/test.csv en/train.csv"},
		{"", converted, Training, "error: choose a configuration with config=NAME after a ?, one of: en, fr"},
		{"?config=en", converted, Training, "error: choose a split with split=NAME after a ?, one of: test, train_gen, train_sft"},
		{"?config=en&split=train_sft", converted, Training, "en/train_sft/0000.parquet en/train_sft/0001.parquet"},
		{"/en?split=train_gen", converted, Training, "en/train_gen/0000.parquet"},
		{"?config=fr&split=train", converted, Training, "fr/partial-train/0000.parquet; warning: fr/partial-train holds only the start"},
		{"/fr/partial-train", converted, Training, "fr/partial-train/0000.parquet; warning: fr/partial-train holds only the start"},
		{"", folderOf("default/train-part0/0000.parquet default/train-part1/0000.parquet"), Training, "default/train-part0/0000.parquet default/train-part1/0000.parquet"},
		{"", folderOf("a/0000.parquet b/0000.parquet"), Training, "a/0000.parquet b/0000.parquet"},
		{"", folderOf("en/train.csv fr/train.csv"), Training, "en/train.csv fr/train.csv; warning: reading the files of en/train, fr/train together"},
		{"", folderOf("train_gen.csv train_sft.csv"), Training, "train_gen.csv train_sft.csv; warning: reading the files of train_gen, train_sft together"},
		{"", folderOf("stats.tsv test.csv.xz train.parquet.zip train-1.csv train-2.csv train-2.json"), Training, "train-1.csv train-2.csv; warning: ignoring train.parquet.zip, in"},
		{"", folderOf("a.csv b.csv.bz2 stats.json"), Training, "stats.json; warning: ignoring a.csv, b.csv.bz2, in"},
		{"", folderOf("train-1.csv train-2.csv train-3.jsonl"), Training, "train-1.csv train-2.csv; warning: ignoring train-3.jsonl, in"},
		{"", folderOf("more/c.jsonl", card(twoSplits)...), Training, "more/c.jsonl; warning: the card lists a.jsonl"},
		{"", folderOf("a.jsonl more/c.jsonl.bz2", card(twoSplits)...), Training, "a.jsonl; warning: ignoring more/c.jsonl.bz2, in"},
		{"", folderOf("more/c.xz", card(twoSplits)...), Training, "error: the split train has no files in " + supportedFormats + "; the card lists a.jsonl, which the dataset lacks; ignoring more/c.xz"},
		{"", folderOf("a.jsonl b.jsonl", HiddenCard, "configs:\n- {config_name: x, data_files: b.jsonl}"), Training, "b.jsonl"},
		{"/de", configured, Training, "error: the repository has no directory de"},
		{"", folderOf("en/train.csv fr/train.csv", card(twoConfigs+"\n- {config_name: all, default: true, data_files: '**/*.csv'}")...), Training, "en/train.csv fr/train.csv"},
	} {
		u, err := ParseURI("hf://datasets/demo/keys" + c.suffix)
		if err != nil {
			t.Fatal(err)
		}
		s, err := u.Select(c.repo, c.use)
		check(t, c.suffix+" of "+List(c.repo.Names), outcome(s, err), c.want)
		if c.suffix == "/en/*" && List(s.HeldOut) != "en/test.csv" {
			t.Errorf("the pattern's held-out files are %q", s.HeldOut)
		}
	}
}

func TestParseURI(t *testing.T) {
	for suffix, want := range map[string]URI{
		"/":                             {Revision: "main"},
		"@v1.0/data/x?.csv":             {Revision: "v1.0", Path: "data/x?.csv"},
		"@refs/convert/parquet/en":      {Revision: "refs/convert/parquet", Path: "en"},
		"@fix%2Ftypos?split=a&config=b": {Revision: "fix/typos", Config: "b", Split: "a"},
	} {
		want.ID = "demo/keys"
		if got, err := ParseURI("hf://datasets/demo/keys" + suffix); got != want || err != nil {
			t.Errorf("%s: got %+v, %v", suffix, got, err)
		}
	}
	for _, bad := range []string{"a/b", "datasets/squad", "datasets/a/b@", "datasets/a/b@..%2Fx", "datasets/a/b?subset=x", "datasets/a/b?split=", "datasets/a/b/c?config=x", "datasets/a/b:train"} {
		if _, err := ParseURI("hf://" + bad); err == nil || !strings.Contains(err.Error(), uriForm) {
			t.Errorf("%s: got %v", bad, err)
		}
	}
}

func TestHint(t *testing.T) {
	for path, want := range map[string]bool{
		"demo/keys": true, "hf://demo/keys": true, "https://huggingface.co/datasets/demo/keys": true,
		"data/train.jsonl": false, "keys": false, "/demo/keys": false, "https://example.com/keys": false,
	} {
		if got := Hint(path); strings.HasSuffix(got, " hf://datasets/demo/keys") != want || !want && got != "" {
			t.Errorf("%s: got %q", path, got)
		}
	}
}

func FuzzCard(f *testing.F) {
	f.Add(card(twoSplits)[1], "")
	f.Add(card(twoConfigs)[1], "?config=en&split=test")
	f.Fuzz(func(t *testing.T, text, suffix string) {
		folder := folderOf("a.jsonl b.jsonl en/test.csv en/train.csv", cardFile, text)
		var files []string
		if s, _ := folder.Described(Training); s != nil {
			files = s.Files
		}
		if u, err := ParseURI("hf://datasets/demo/keys" + suffix); err == nil {
			s, _ := u.Select(folder, Testing)
			files = append(files, s.Files...)
		}
		for _, name := range files {
			if !folder.has(name) {
				t.Errorf("selected %q, which is not in the folder", name)
			}
		}
	})
}
