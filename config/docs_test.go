package config_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/model"
)

var (
	yamlBlock  = regexp.MustCompile("(?ms)^ *```yaml\n(.*?)^ *```")
	keyMention = regexp.MustCompile("(?:`|--set )((?:data|train|scaling|run)(?:\\.[a-z_0-9]+)+)[`:=]")
	fileName   = regexp.MustCompile(`\.(yaml|jsonl?|csv|txt|parquet|zip|sbatch|ipynb)$`)
)

// readFiles returns the contents of the files that match the patterns.
func readFiles(t *testing.T, patterns ...string) map[string]string {
	t.Helper()
	files := map[string]string{}
	for _, pattern := range patterns {
		names, err := filepath.Glob(pattern)
		if err != nil || len(names) == 0 {
			t.Fatalf("no files match %s: %v", pattern, err)
		}
		for _, name := range names {
			content, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			files[name] = string(content)
		}
	}
	return files
}

// docsFiles returns the path of every page under docs.
func docsFiles(t *testing.T) (names []string) {
	t.Helper()
	err := filepath.WalkDir("../docs", func(name string, _ fs.DirEntry, err error) error {
		if filepath.Ext(name) == ".md" {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestDocExamplesAreValidConfigs(t *testing.T) {
	examples := map[string]string{}
	for name, page := range manualPages(t) {
		for i, block := range yamlBlock.FindAllStringSubmatch(page, -1) {
			examples[fmt.Sprintf("%s, YAML block %d", name, i+1)] = block[1]
		}
	}
	checked := 0
	for name, example := range examples {
		if strings.Contains(example, "apiVersion:") {
			continue // a Kubernetes manifest
		}
		checked++
		var c config.Config
		b := config.Bind(&c)
		b.Load(name, []byte(example))
		if len(c.Data.TrainingPaths()) == 0 { // an excerpt
			b.Set("data.path=train.jsonl")
		}
		if err := b.Check(); err != nil {
			t.Error(err)
		}
	}
	if checked == 0 {
		t.Error("found no example configurations")
	}
}

// The help abbreviates: after "qwen3-0.6b", "-4b" stands for qwen3-4b.
func TestModelHelpListsEveryBuiltinShape(t *testing.T) {
	field, _ := reflect.TypeFor[config.Config]().FieldByName("Model")
	_, list, _ := strings.Cut(field.Tag.Get("help"), "(")
	var got []string
	family := ""
	for _, name := range strings.FieldsFunc(strings.TrimSuffix(list, ")."), func(r rune) bool { return strings.ContainsRune(",; ", r) }) {
		if strings.HasPrefix(name, "-") {
			name = family + name
		}
		family, _, _ = strings.Cut(name, "-")
		got = append(got, name)
	}
	want := slices.DeleteFunc(model.BuiltinNames(), func(name string) bool { return strings.HasPrefix(name, "bench-") })
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("the help of model lists %q, want %q", got, want)
	}
}

func TestDocsMentionOnlyExistingKeys(t *testing.T) {
	b := config.Bind(new(config.Config))
	b.Set("data.sources=[{}, {}]")
	keys := b.Keys()
	for name, page := range readFiles(t, append(docsFiles(t), "../*.md")...) {
		if strings.HasSuffix(name, "/trainer-keys.md") { // verl has a section data too; TestEquivalentsNameExistingKeys checks ours
			continue
		}
		for _, m := range keyMention.FindAllStringSubmatch(page, -1) {
			exists := slices.ContainsFunc(keys, func(key string) bool { return strings.HasPrefix(key+".", m[1]+".") })
			if !exists && !fileName.MatchString(m[1]) {
				t.Errorf("%s mentions the unknown key %s", name, m[1])
			}
		}
	}
}
