package initconfig

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
)

// noteValidationFile names a validation or test file that belongs to the training data and is not used.
func (c *Config) noteValidationFile() {
	if len(c.cfg.Data.Validation)+len(c.cfg.Train.Task.Path) > 0 {
		return
	}
	for _, path := range c.cfg.Data.TrainingPaths() {
		if file := heldOutSibling(path, c.cfg.Data.TrainingPaths()); file != "" {
			c.Notes = append(c.Notes, text.ShellJoin(file)+" is not used; "+c.heldOutAdvice(file))
			return
		}
	}
}

// heldOutAdvice says how to use a held-out file. It never suggests a test file as validation data,
// which chooses the exported step and would bias the test score.
func (c *Config) heldOutAdvice(file string) string {
	repeatWith := func(key string) string {
		return "repeat init with --force --set " + text.ShellJoin(key+"="+listItem(DataPath(file)))
	}
	switch {
	case !dataset.NamedTest(filepath.Base(file)):
		return "to evaluate on it in place of rows held out of the training data, " + repeatWith("data.validation")
	case c.cfg.Train.Task.HeldOut: // the rows have answers that a task can score
		return "to score it before and after training, " + repeatWith("train.task.path")
	}
	return "score it with gofsdp eval after training"
}

// heldOutSibling returns the held-out file beside a training file, or in a directory of splits, or "".
func heldOutSibling(path string, training []string) string {
	info, err := os.Stat(path)
	if err != nil { // a glob or a URI
		return ""
	}
	dir, name := filepath.Split(path)
	if info.IsDir() {
		dir = path
	}
	entries, _ := os.ReadDir(filepath.Clean(dir)) // the note is optional
	var names []string
	for _, e := range entries {
		if !e.IsDir() && !isAmong(filepath.Join(dir, e.Name()), training) {
			names = append(names, e.Name())
		}
	}
	if info.IsDir() {
		split := dataset.ByName(names, dataset.Training, nil)
		if split.Others == nil || split.Files == nil {
			return ""
		}
		name, names = split.Files[0], split.Others
	}
	if sibling := dataset.HeldOutSibling(name, names); sibling != "" {
		return filepath.Join(dir, sibling)
	}
	return ""
}

func isAmong(file string, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return filepath.Clean(path) == file })
}

// listItem quotes a path that --set would otherwise split or read as YAML.
func listItem(path string) string {
	if strings.ContainsAny(path, ",[") {
		return fmt.Sprintf("[%q]", path)
	}
	return path
}
