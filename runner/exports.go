package runner

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// exportDir is a directory of a run that holds exported weights.
type exportDir struct {
	name   string
	marker string // the file whose presence on S3 means that the directory is complete
}

var (
	adapterDir = exportDir{"adapter", hfcache.AdapterConfigFile}
	modelDir   = exportDir{"model", hfcache.ConfigFile}
	// exportDirs are in the order of writing. A run has either or both.
	exportDirs = []exportDir{adapterDir, modelDir}
)

// earlier returns the name under which the export of an earlier attempt is kept.
func (d exportDir) earlier(step int) string { return fmt.Sprint(d.name, ".step_", step) }

// earlierExportStep returns the step in the name of an earlier export, or 0 for other names.
func earlierExportStep(name string) int {
	dir, digits, _ := strings.Cut(name, ".step_")
	step, _ := strconv.Atoi(digits)
	if !isExportDir(dir) {
		return 0
	}
	return max(step, 0)
}

func isExportDir(name string) bool {
	return slices.ContainsFunc(exportDirs, func(d exportDir) bool { return d.name == name })
}

// supersededExport reports whether name is an earlier export that one of this step replaces.
func supersededExport(name string, step int) bool {
	n := earlierExportStep(name)
	return n > 0 && n <= step
}

// exportsIn returns the exports that a local run directory has.
func exportsIn(dir string) []exportDir {
	return slices.DeleteFunc(slices.Clone(exportDirs), func(d exportDir) bool { return !hfcache.Exists(filepath.Join(dir, d.name)) })
}

// describeExports says where the exports are. location returns the path or URI of a name.
func describeExports(dirs []exportDir, location func(name ...string) string) string {
	switch {
	case !slices.Contains(dirs, adapterDir):
		return "the weights are in " + location(modelDir.name)
	case slices.Contains(dirs, modelDir):
		return fmt.Sprintf("the adapter is in %s, and the merged weights are in %s", location(adapterDir.name), location(modelDir.name))
	}
	return "the adapter is in " + location(adapterDir.name)
}
