package config_test

import (
	"cmp"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

var (
	codeBlock    = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	setFlag      = regexp.MustCompile(`--set[ =]\$?['"]?([a-z][\w.-]*)=`)
	runCommand   = regexp.MustCompile(`gofsdp (init|train|deploy run) (\S+\.yaml)(.*)`)
	runNameFlag  = regexp.MustCompile(`--set run\.name=([\w-]+)`)
	localRunPath = regexp.MustCompile(`[\s="']runs/([\w-]+)(?:/(model|adapter)\b)?`)
)

func manualPages(t *testing.T) map[string]string {
	t.Helper()
	return readFiles(t, append(docsFiles(t), "../README.md")...)
}

// examplesOf returns a page's code blocks, with continued lines joined.
func examplesOf(page string) string {
	return strings.ReplaceAll(strings.Join(codeBlock.FindAllString(page, -1), "\n"), "\\\n", "")
}

func TestDocSetFlagsNameExistingKeys(t *testing.T) {
	b := config.Bind(new(config.Config))
	b.Set("data.sources=[{}, {}]")
	keys := b.Keys()
	for name, page := range manualPages(t) {
		for _, m := range setFlag.FindAllStringSubmatch(page, -1) {
			showsError := strings.Contains(page, m[1]+": unknown key")
			if !slices.Contains(keys, m[1]) && !showsError {
				t.Errorf("%s sets the unknown key %s", name, m[1])
			}
		}
	}
}

// addRuns records the run directories that a page's examples write. The value is the run's
// config if that file is in the repository, and otherwise nil.
func addRuns(runs map[string]*config.Config, page string) {
	for _, block := range yamlBlock.FindAllStringSubmatch(page, -1) {
		var c config.Config
		config.Bind(&c).Load("example", []byte(block[1]))
		if c.Run.Name != "" {
			runs[c.Run.Name] = nil
		}
	}
	nameInFile := map[string]string{}
	for _, m := range runCommand.FindAllStringSubmatch(examplesOf(page), -1) {
		command, file := m[1], m[2]
		name := ""
		if flag := runNameFlag.FindStringSubmatch(m[3]); flag != nil {
			name = flag[1]
		}
		if command == "init" {
			nameInFile[file] = name
			continue
		}
		var c *config.Config
		if content, err := os.ReadFile("../" + file); err == nil && path.Dir(file) != "." { // the root may have a user's run.yaml
			c = new(config.Config)
			config.Bind(c).Load(file, content)
			nameInFile[file] = c.Run.Name
		}
		name = cmp.Or(name, nameInFile[file])
		if name == "" && command == "train" { // deploy run appends the time instead
			name = strings.TrimSuffix(path.Base(file), ".yaml") + "-0001"
		}
		if name != "" {
			runs[name] = c
		}
	}
}

// An example may use a run from another page, so the runs of all pages count.
func TestDocResultPathsAreWrittenByAnExample(t *testing.T) {
	// NAME is the manual's placeholder. The others are the default outputs of their commands.
	runs := map[string]*config.Config{"NAME": nil, "gpu-check": nil, "bench-cluster": nil}
	pages := manualPages(t)
	for _, page := range pages {
		addRuns(runs, page)
	}
	checked := 0
	for name, page := range pages {
		for _, m := range localRunPath.FindAllStringSubmatch(examplesOf(page), -1) {
			checked++
			run, export := m[1], m[2]
			c, written := runs[run]
			switch {
			case !written:
				t.Errorf("%s uses runs/%s, which no example writes; the placeholder is runs/NAME", name, run)
			case c == nil: // TestManualAtRealSize checks the exports of init's configs
			case export == "model" && !c.Train.ExportsModel(),
				export == "adapter" && c.Train.LoRA.Rank == 0 && path.Base(c.Model) != "adapter":
				t.Errorf("%s uses runs/%s/%s, which that run does not export", name, run, export)
			}
		}
	}
	if checked == 0 {
		t.Error("found no result paths")
	}
}
