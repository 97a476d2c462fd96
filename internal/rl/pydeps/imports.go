package pydeps

import (
	"cmp"
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Each of these files names its source.
var (
	//go:embed modules/standard.txt
	standardModules string
	//go:embed modules/image.txt
	imageModules string
	//go:embed modules/packages.txt
	packageTable string
)

// tableWords returns the words of an embedded table, without its comments.
func tableWords(table string) (words []string) {
	for line := range strings.Lines(table) {
		if !strings.HasPrefix(line, "#") {
			words = append(words, strings.Fields(line)...)
		}
	}
	return words
}

// knownPackages returns the names on PyPI of some top-level modules.
var knownPackages = sync.OnceValue(func() map[string]string {
	packages := map[string]string{}
	for pair := range slices.Chunk(tableWords(packageTable), 2) {
		packages[pair[0]] = pair[1]
	}
	return packages
})

var (
	commentOrString = lazyregexp.New(`(?s)#[^\n]*|"""(?:\\.|[^\\])*?"""|'''(?:\\.|[^\\])*?'''|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'`)
	// skippedBlock matches the conditions that are false when a reward is imported, once strings are emptied.
	skippedBlock = lazyregexp.New(`^\s*if\s+((\w+\.)?TYPE_CHECKING|__name__\s*==\s*"")\s*:`)
)

// importedModules returns the top-level modules of the absolute imports that a reward's source can execute.
func importedModules(source string) (modules []string) {
	source = commentOrString.ReplaceAllStringFunc(source, func(s string) string {
		if s[0] == '#' {
			return ""
		}
		return `""`
	})
	var code strings.Builder
	skipped := -1 // the indentation of the block's header, while in a skipped block
	for line := range strings.Lines(source) {
		switch indent := len(line) - len(strings.TrimLeft(line, " \t")); {
		case strings.TrimSpace(line) == "" || skipped >= 0 && indent > skipped:
		case skippedBlock.MatchString(line):
			skipped = indent
		default:
			skipped = -1
			code.WriteString(line)
		}
	}
	for _, statement := range importStatement.FindAllStringSubmatch(code.String(), -1) {
		for item := range strings.SplitSeq(cmp.Or(statement[1], statement[2]), ",") {
			if name := dottedName.FindString(item); name != "" && item[0] != '.' {
				modules = append(modules, topModule(name))
			}
		}
	}
	return modules
}

// Import is a top-level module, and the first file that imports it.
type Import struct{ Module, File string }

// MissingImports returns the rewards' imports that are not local, standard, in AWS's Ray image or provided
// by packages. It runs no code. The other arguments are those of Sources.
func MissingImports(dir string, specs, files, packages []string) (missing []Import) {
	sources := Sources(dir, specs, files)
	found := slices.Concat(tableWords(standardModules), tableWords(imageModules),
		[]string{"__main__"}, localModules(dir, specs, files, sources))
	listed := ParsePackages(packages)
	for _, file := range slices.Concat(sources, files) {
		if filepath.Ext(file) != ".py" {
			continue
		}
		source, _ := os.ReadFile(Resolve(dir, file)) // reward.CheckSource reports a missing file
		for _, module := range importedModules(string(source)) {
			if !slices.Contains(found, module) && !slices.ContainsFunc(listed, func(p Package) bool { return p.provides(dir, module) }) {
				missing, found = append(missing, Import{module, file}), append(found, module)
			}
		}
	}
	return missing
}

// localModules returns the top-level names under which the sources and files can be imported.
func localModules(dir string, specs, files, sources []string) (modules []string) {
	for _, spec := range specs {
		entryFile, _, ok := ParseEntry(spec)
		if !ok {
			continue
		}
		for _, root := range importPath(dir, entryFile, files) {
			for _, file := range slices.Concat(sources, files) {
				below, err := filepath.Rel(root, file)
				if err == nil && (filepath.Dir(below) != "." || !importsOwnName(Resolve(dir, file))) {
					modules = append(modules, topModule(below))
				}
			}
		}
	}
	return modules
}

// PackageWarnings reports imports that a cluster may lack, and packages that it would not use. The
// arguments are those of MissingImports.
func PackageWarnings(dir string, specs, files, packages []string) (warnings []string) {
	if len(packages) > 0 && len(Sources(dir, specs, files)) == 0 {
		return []string{PackagesKey + ": all rewards are built in, so installing these packages only delays the job; remove the key"}
	}
	for _, m := range MissingImports(dir, specs, files, packages) {
		fix := ":\n  - add its package to " + PackagesKey + "\n  - or add your own module to train.grpo.reward_files"
		if name, ok := knownPackages()[m.Module]; ok {
			fix = ", add " + name + " to " + PackagesKey
		}
		warnings = append(warnings, fmt.Sprintf("train.grpo: %s imports %s, which is not local, standard, in AWS's Ray image or listed; unless the nodes get it otherwise%s", m.File, m.Module, fix))
	}
	return warnings
}
