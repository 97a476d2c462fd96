package reward

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	// importStatement captures the module after "from", if any, and the imported names.
	importStatement = regexp.MustCompile(`(?m)(?:^|[;:\x{feff}])[ \t]*(?:from[ \t]+([\w.]+)[ \t]+)?import\b[ \t]*(\([^)]*|(?:\\\r?\n|[^\n#;])*)`)
	dottedName      = regexp.MustCompile(`\w[\w.]*`)
	// dynamicNames matches code that can define a name without spelling it.
	dynamicNames = regexp.MustCompile(`import\s*\*|\b(globals|locals|vars|setattr|exec|__getattr__|__dict__)\b`)
)

// CheckSource checks, without running it, that the file of a Python reward, tool or environment
// exists in dir, can define the name, and does not train when it is imported. It accepts built-in rewards.
func CheckSource(dir, spec string) error {
	s, err := Parse(spec)
	if err != nil || s.Kind != Python {
		return err
	}
	source, err := os.ReadFile(resolve(dir, s.File))
	if err != nil {
		return fmt.Errorf("cannot load %s: %w; the path is relative to the working directory", spec, err)
	}
	name, _, _ := strings.Cut(s.Name, ".")
	word := regexp.MustCompile(`(^|\W)` + name + `(\W|$)`)
	if !word.Match(source) && !dynamicNames.Match(source) {
		return fmt.Errorf("cannot load %s: %s does not define %s", spec, s.File, name)
	}
	if line := trainingLine(source); line != "" {
		return fmt.Errorf(`cannot load %s: importing %s would start its own training, in line %s; `+
			`put the trainer and that call under if __name__ == "__main__": and try again`, spec, s.File, line)
	}
	return nil
}

//go:embed trainsonimport.py
var trainsOnImportSource string

// trainingLine returns the number of the line at which importing a script would start a trainer, such as TRL's.
// It returns "" if there is none, or if python3 is unavailable or cannot parse the script.
func trainingLine(source []byte) string {
	if !bytes.Contains(source, []byte("Trainer")) || !bytes.Contains(source, []byte(".train(")) {
		return ""
	}
	cmd := exec.Command("python3", "-I", "-S", "-c", trainsOnImportSource)
	cmd.Stdin = bytes.NewReader(source)
	line, _ := cmd.Output()
	return string(line)
}

// SyntaxError compiles a file with this machine's python3, without running it, and returns the
// error. It returns "" if there is none, or if python3 is unavailable.
func SyntaxError(file string) string {
	const script = `import sys
try: compile(open(sys.argv[1], "rb").read(), sys.argv[1], "exec")
except SyntaxError as e: print(e, "in Python %d.%d" % sys.version_info[:2], end="")`
	out, _ := exec.Command("python3", "-I", "-S", "-c", script, file).Output()
	return string(out)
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
		if s, _ := Parse(spec); s.Kind == Python {
			add(s.File)
			addModule(moduleOf(dir, s.File))
			roots = append(roots, importPath(dir, s.File, files)...)
		}
	}
	for i := 0; i < len(sources); i++ {
		source, _ := os.ReadFile(resolve(dir, sources[i])) // CheckSource reports a missing file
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
			if isModuleFile(resolve(dir, file)) {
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

func resolve(dir, name string) string {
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
