package reward

import (
	"bytes"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
)

// dynamicNames matches code that can define a name without spelling it.
var dynamicNames = lazyregexp.New(`import\s*\*|\b(globals|locals|vars|setattr|exec|__getattr__|__dict__)\b`)

// CheckSource checks, without running it, that the file of a Python reward, tool or environment
// exists in dir, can define the name, and does not train when it is imported. It accepts built-in rewards.
func CheckSource(dir, spec string) error {
	s, err := Parse(spec)
	if err != nil || s.Kind != Python {
		return err
	}
	source, err := os.ReadFile(pydeps.Resolve(dir, s.File))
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
