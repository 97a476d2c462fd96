package pydeps

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"os/exec"
)

//go:embed imagepython.py
var imagePythonSource string

// VersionProblem is code that the Python of AWS's Ray image cannot run.
type VersionProblem struct {
	File    string
	Line    int
	Message string // the cause and the fix
	Certain bool   // importing the file fails; otherwise the code is in a function, which may not be called
}

func (p VersionProblem) String() string { return fmt.Sprintf("%s:%d: %s", p.File, p.Line, p.Message) }

// VersionProblems finds the syntax, standard modules, builtins and annotations in files that the image's Python
// rejects. It parses them with this machine's python3, and finds nothing if that is unavailable. If python3 is
// older than the image's, it skips the files that it cannot parse.
func VersionProblems(files []string) (problems []VersionProblem) {
	output, _ := exec.Command("python3", append([]string{"-I", "-S", "-c", imagePythonSource}, files...)...).Output()
	if json.Unmarshal(output, &problems) != nil {
		return nil
	}
	return problems
}
