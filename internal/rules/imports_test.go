package rules

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/gofsdp/gofsdp"

// folderOrder lists the folders from the top down. Outside tests, a folder imports only later ones.
var folderOrder = strings.Fields(`
	cmd bench internal/cluster internal/initconfig runner internal/preflight internal/backend internal/export deploy ray
	internal/inference internal/planner internal/trained config internal/report internal/train internal/rl internal/eval
	internal/batch internal/decode internal/fetch internal/checkpoint fsdp internal/data model nccl collective cuda cpu launcher
	internal/safetensors internal/kernel device internal/record internal/storage internal/base`)

// bans lists the imports that are forbidden although they point down. Both sides are folders, separated by spaces.
var bans = []struct{ importers, imported, why string }{
	{
		"fsdp model internal/train internal/rl internal/eval internal/decode internal/batch internal/checkpoint", "cpu cuda nccl launcher",
		"training reaches hardware only through device.Device and collective.Comm",
	},
	{"config internal/trained internal/planner", "cpu cuda", "settings and predictions must not depend on the machine that computes them"},
	{"internal/report", "fsdp model", "a report reads the run directory alone, so that it opens the runs of every release"},
	{"fsdp model", "internal/data internal/record", "the runtime takes token ids, and knows neither datasets nor runs"},
	{"launcher ray", "device fsdp config", "they start processes, and know no tensors"},
	{"deploy", "config fsdp", "a manifest is rendered from sizes, which package workload takes from the config"},
}

// isWithin reports whether a file or package is in or below one of the folders, which are separated by spaces.
func isWithin(name, folders string) bool {
	return slices.ContainsFunc(strings.Fields(folders), func(folder string) bool {
		return strings.HasPrefix(name+"/", folder+"/")
	})
}

// isTestSupport reports whether a file or package exists for tests alone.
func isTestSupport(name string) bool {
	return isWithin(name, "internal/testutil cuda/sim cuda/witness e2e") ||
		slices.ContainsFunc(strings.Split(name, "/"), func(folder string) bool { return slices.Contains(testServers, folder) })
}

var testServers = []string{"s3test", "hubtest", "bundletest"}

// checkImport returns why a file may not import a package of this module, or "".
func checkImport(f sourceFile, imported string) string {
	switch {
	case f.isTest() || isTestSupport(f.path):
		return ""
	case f.sim && isWithin(f.path, "internal/backend") && imported == "cuda/sim":
		return "" // only the build with the simulator has this file
	case isTestSupport(imported):
		return "it is for tests alone"
	}
	position := func(name string) int {
		return slices.IndexFunc(folderOrder, func(folder string) bool { return isWithin(name, folder) })
	}
	switch from, to := position(f.path), position(imported); {
	case from < 0 || to < 0:
		return "one of the folders is not in folderOrder; file the code under an existing subject, or add the folder"
	case to < from:
		return fmt.Sprintf("%s is above %s; move the shared code to a lower folder", folderOrder[to], folderOrder[from])
	}
	for _, ban := range bans {
		if isWithin(f.path, ban.importers) && isWithin(imported, ban.imported) {
			return ban.why
		}
	}
	return ""
}

func TestImportsFollowRules(t *testing.T) {
	for _, f := range sourceFiles(t) {
		for _, imp := range f.imports {
			if imported, own := strings.CutPrefix(imp.path, module+"/"); own {
				if why := checkImport(f, imported); why != "" {
					t.Errorf("%s:%d: imports %s: %s", f.path, imp.line, imported, why)
				}
			}
		}
	}
}

func TestCheckImport(t *testing.T) {
	for _, c := range []struct{ file, imported, want string }{ // ",sim" after a file is its build tag
		{"model/block.go", "device", ""},
		{"model/block.go", "fsdp", "fsdp is above model"},
		{"internal/rl/grpo/step.go", "internal/rl/reward", ""},
		{"internal/other/other.go", "device", "not in folderOrder"},
		{"model/block.go", "cpu", "only through"},
		{"model/block_test.go", "cpu", ""},
		{"cuda/driver.go", "cuda/sim", "tests alone"},
		{"cuda/sim/driver.go", "cuda", ""},
		{"runner/rank.go", "internal/storage/hub/hubtest", "tests alone"},
		{"internal/backend/sim.go,sim", "cuda/sim", ""},
		{"internal/backend/sim.go,sim", "internal/testutil/golden", "tests alone"},
		{"runner/rank.go,sim", "cuda/sim", "tests alone"},
		{"internal/report/diff.go", "fsdp", "run directory alone"},
	} {
		file, tag, _ := strings.Cut(c.file, ",")
		got := checkImport(sourceFile{path: file, sim: tag == "sim"}, c.imported)
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s importing %s: got %q, want %q", c.file, c.imported, got, c.want)
		}
	}
}

func TestArchitectureListsFoldersInOrder(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs/dev/architecture.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, tree, _ := strings.Cut(string(page), "```text\n")
	tree, _, _ = strings.Cut(tree, "```")
	var listed []string
	for line := range strings.Lines(tree) {
		listed = append(listed, strings.Fields(line)[0])
	}
	if !slices.Equal(listed, folderOrder) {
		t.Errorf("the tree in docs/dev/architecture.md lists\n%s, want\n%s", listed, folderOrder)
	}
}
