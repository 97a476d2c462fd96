package config_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
)

const mixYAML = `data:
  sources:
    - path: a.jsonl
      limit: 10
    - path: [b.csv, "hf://datasets/a/b?split=c"]
      system: ""
      template: {prompt: "{{ q }}\n", completion: "{{ a }}", chat: false}
`

func loadMix(text string, set ...string) (*config.Config, *config.Binding) {
	c := new(config.Config)
	b := config.Bind(c)
	b.Load("run.yaml", []byte(text))
	for _, assignment := range set {
		b.Set(assignment)
	}
	return c, b
}

func TestEntriesLoadSetAndMarshal(t *testing.T) {
	c, b := loadMix(mixYAML)
	shared := c.Data.Sources
	b.Set("data.sources.0.limit=5")
	b.Set("data.sources.2.path=c.txt")
	b.Set("data.sources.2.repeat=3")
	want := []data.Source{
		{Path: []string{"a.jsonl"}, Limit: 5},
		{
			Path:     []string{"b.csv", "hf://datasets/a/b?split=c"},
			System:   new(""),
			Template: data.SourceTemplate{Prompt: "{{ q }}\n", Completion: "{{ a }}", Chat: new(false)},
		},
		{Path: []string{"c.txt"}, Repeat: 3},
	}
	if diff := cmp.Diff(want, c.Data.Sources); diff != "" || b.Check() != nil || shared[0].Limit != 10 {
		t.Fatalf("%s\n%v; the earlier list is %+v", diff, b.Check(), shared)
	}
	if written := string(b.MarshalSources()); !strings.Contains(written, "  sources:  # run.yaml:2\n    - path: [a.jsonl]  # run.yaml:3\n      limit: 5  # --set\n") {
		t.Errorf("got\n%s", written)
	}
	again, b2 := loadMix(string(b.MarshalSources()))
	if diff := cmp.Diff(c.Tree(), again.Tree()); diff != "" || b2.Check() != nil {
		t.Errorf("%s\n%v", diff, b2.Check())
	}
	if got := fmt.Sprint(c.Tree()["data"].(map[string]any)["sources"].([]any)[2]); got != "map[path:[c.txt] repeat:3]" {
		t.Errorf("the tree has %s", got)
	}
	c, b = loadMix(mixYAML, "data.sources=[{path: x, repeat: 2}]")
	if len(c.Data.Sources) != 1 || b.Sources()["data.sources.0.repeat"].String() != "--set" {
		t.Errorf("--set of the list gives %+v from %v", c.Data.Sources, b.Sources())
	}
}

func TestEntryMistakes(t *testing.T) {
	for _, c := range []struct{ yaml, set, want string }{
		{"data: {sources: [{path: a, limt: 1}]}", "", "run.yaml:1:28: data.sources.0.limt: unknown key; did you mean data.sources.0.limit?"},
		{"data: {sources: [{path: a, repeat: 0}]}", "", "run.yaml:1:28: data.sources.0.repeat: 0 is below the minimum, 1"},
		{"data: {sources: [{path: a, rows: mesages}]}", "", "run.yaml:1:28: data.sources.0.rows: mesages is not one of"},
		{"data: {sources: [a.jsonl]}", "", `run.yaml:1:18: data.sources.0.path: expected a mapping, found the string "a.jsonl"`},
		{"data: {path: [a], sources: a.jsonl}", "", "run.yaml:1:19: data.sources: expected a list of mappings"},
		{"data:\n  sources:\n    - limit: 1", "", "run.yaml:3:12: data.sources.0.path: no text is named"},
		{mixYAML, "data.path=c", "run.yaml:2:3: data.sources: cannot be combined with data.path"},
		{mixYAML, "data.sources.3.path=c", "--set: data.sources.3.path: there is no entry 3"},
		{mixYAML, "data.sources.limit=1", "--set: data.sources.limit: needs the number of an entry"},
		{mixYAML, "data.sources.2.limit=x", `--set: data.sources.2.limit: expected an integer, found "x"`},
		{mixYAML, "data.sources.0.template.promt=x", "--set: data.sources.0.template.promt: unknown key; did you mean data.sources.0.template.prompt?"},
		{mixYAML, "data.sources.0=x", "--set: data.sources.0: is a section"},
		{mixYAML, "data.sources=a,b", "--set: data.sources: expected a list of mappings"},
		{mixYAML, "data.sources.0.rows=preference", "--set: data.sources.0.rows: preference pairs need train.objective: dpo"},
		{"train: {objective: dpo}\ndata: {sources: [{path: a, rows: alpaca}]}", "", "run.yaml:2:28: data.sources.0.rows: alpaca rows are not preference pairs"},
	} {
		_, b := loadMix(c.yaml, strings.Fields(c.set)...)
		if err := b.Check(); err == nil || !strings.HasPrefix(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

func TestEntriesInSchema(t *testing.T) {
	var schema map[string]any
	if err := json.Unmarshal(config.Bind(new(config.Config)).JSONSchema(), &schema); err != nil {
		t.Fatal(err)
	}
	for text, valid := range map[string]bool{
		mixYAML: true, "data: {sources: [{limt: 1}]}": false, "data: {sources: [{rows: x}]}": false, "data: {sources: [{repeat: 0}]}": false, "data: {sources: [a]}": false,
	} {
		var value any
		if err := yaml.Unmarshal([]byte(text), &value); err != nil {
			t.Fatal(err)
		}
		if why := violation(schema, value); (why == "") != valid {
			t.Errorf("%s: the schema says %q", text, why)
		}
	}
}

// FuzzEntries: no text or assignment panics, and valid sources survive Marshal.
func FuzzEntries(f *testing.F) {
	f.Add(mixYAML, "data.sources.2.path=a")
	f.Add("", "data.sources=[{path: a, include: ['*.txt']}]")
	f.Fuzz(func(t *testing.T, text, assignment string) {
		c, b := loadMix(text, assignment)
		if b.Check() != nil {
			return
		}
		if again, _ := loadMix(string(b.Marshal())); !cmp.Equal(c.Data.Sources, again.Data.Sources) {
			t.Fatalf("%+v comes back as %+v", c.Data.Sources, again.Data.Sources)
		}
	})
}
