// Package pydeps finds the files and the packages that the user's Python code needs. It runs none of that code.
//
// Its arguments named specs are values of the config's keys that name code. Those that are not Python are skipped.
package pydeps

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

var (
	// importStatement captures the module after "from", if any, and the imported names.
	importStatement = lazyregexp.New(`(?m)(?:^|[;:\x{feff}])[ \t]*(?:lazy[ \t]+)?(?:from[ \t]+([\w.]+)[ \t]+)?import\b[ \t]*(\([^)]*|(?:\\\r?\n|[^\n#;])*)`)
	dottedName      = lazyregexp.New(`\w[\w.]*`)
	pythonEntry     = lazyregexp.New(`^(.+\.py):([\pL_][\pL\pN_]*(?:\.[\pL_][\pL\pN_]*)*)$`)
	// otherEntry matches a URL, and the built-in rewards whose argument could look like an entry.
	otherEntry = lazyregexp.New(`^(pattern|length):|://`)
)

// ParseEntry splits FILE.py:NAME.
func ParseEntry(spec string) (file, name string, ok bool) {
	match := pythonEntry.FindStringSubmatch(spec)
	if match == nil || otherEntry.MatchString(spec) {
		return "", "", false
	}
	return match[1], match[2], true
}

// Sources returns the files of the Python entries in specs, followed by the local modules that their
// import statements reach. files is train.grpo.reward_files, and relative paths resolve in dir.
func Sources(dir string, specs, files []string) []string {
	var sources, roots []string
	add := func(file string) {
		if file = filepath.Clean(file); !slices.Contains(sources, file) {
			sources = append(sources, file)
		}
	}
	addModule := func(root, module string) {
		for _, file := range filesOfModule(dir, root, module) {
			add(file)
		}
	}
	for _, spec := range specs {
		if file, _, ok := ParseEntry(spec); ok {
			add(file)
			addModule(moduleOf(dir, file))
			roots = append(roots, importPath(dir, file, files)...)
		}
	}
	for i := 0; i < len(sources); i++ {
		source, _ := os.ReadFile(Resolve(dir, sources[i])) // reward.CheckSource reports a missing file
		for _, statement := range importStatement.FindAllStringSubmatch(string(source), -1) {
			from, bases := statement[1], roots
			if dots := len(from) - len(strings.TrimLeft(from, ".")); dots > 0 {
				bases = []string{filepath.Join(sources[i], strings.Repeat("../", dots))}
			}
			for _, base := range bases {
				for _, module := range modulesOf(statement) {
					addModule(base, module)
				}
			}
		}
	}
	return sources
}

// modulesOf returns the dotted names that a match of importStatement may import. They can have empty parts.
func modulesOf(statement []string) (modules []string) {
	for _, name := range append(dottedName.FindAllString(statement[2], -1), "") {
		modules = append(modules, statement[1]+"."+name)
	}
	return modules
}

// filesOfModule returns the files below root that an import of a dotted name runs.
func filesOfModule(dir, root, module string) (files []string) {
	path := root
	for part := range strings.FieldsFuncSeq(module, func(r rune) bool { return r == '.' }) {
		path = filepath.Join(path, part)
		for _, file := range []string{path + ".py", filepath.Join(path, "__init__.py")} {
			if isModuleFile(Resolve(dir, file)) {
				files = append(files, file)
			}
		}
	}
	return files
}

// Digest identifies the contents of the rewards' sources and of train.grpo.reward_files,
// wherever they are stored. It is empty if there are none.
func Digest(specs, files []string) (string, error) {
	var sums bytes.Buffer
	for _, name := range append(Sources(".", specs, files), files...) {
		if err := hashTree(&sums, name); err != nil {
			return "", fmt.Errorf("cannot read the Python files of train.grpo, or its reward_files: %w", err)
		}
	}
	if sums.Len() == 0 {
		return "", nil
	}
	return fmt.Sprintf("%x", sha256.Sum256(sums.Bytes())), nil
}

// hashTree appends the hash of each file at or below path, except for hidden files and bytecode.
func hashTree(sums *bytes.Buffer, path string) error {
	if entries, err := os.ReadDir(path); err == nil {
		for _, e := range entries {
			if err == nil && e.Name() != "__pycache__" && !strings.HasPrefix(e.Name(), ".") {
				err = hashTree(sums, filepath.Join(path, e.Name()))
			}
		}
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	sums.Write(h.Sum(nil))
	return err
}

// Resolve returns the path of a file whose name may be relative to dir.
func Resolve(dir, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(dir, name)
}

// isModuleFile compares the file name with its case, as Python does even on macOS.
func isModuleFile(path string) bool {
	entries, _ := os.ReadDir(filepath.Dir(path))
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == filepath.Base(path) && !e.IsDir() })
}
