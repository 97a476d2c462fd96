package pydeps

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Location tells the worker how to import an entry's file.
type Location struct {
	Module    string `json:"module"`
	Ambiguous bool   `json:"ambiguous"` // another entry's file has the same module name
	// Path and LastPath are the directories to import from before and after the installed packages.
	Path     []string `json:"path"`
	LastPath []string `json:"last_path"`
}

// Locate returns the Location of spec, which is one of specs, from the working directory.
func Locate(spec string, specs, files []string) (l Location) {
	file, _, _ := ParseEntry(spec)
	_, l.Module = moduleOf(".", file)
	l.Ambiguous = hasNamesake(file, specs)
	l.Path, l.LastPath = splitImportPath(spec, file, files)
	return l
}

// moduleOf returns a file's dotted module name, and the directory that holds its top-level package.
func moduleOf(dir, file string) (root, module string) {
	root, module = filepath.Dir(file), strings.TrimSuffix(filepath.Base(file), ".py")
	for strings.Trim(root, "./") != "" && isModuleFile(Resolve(dir, filepath.Join(root, "__init__.py"))) {
		root, module = filepath.Dir(root), filepath.Base(root)+"."+module
	}
	return root, strings.TrimSuffix(module, ".__init__")
}

// importPath returns the directories that a reward's file imports from.
func importPath(dir, file string, files []string) []string {
	return append(packageRoots(dir, file, files), namespaceRoots(dir, file, files)...)
}

// packageRoots returns the parent of a reward's package, the reward's own directory, and the parents
// of the modules and packages in train.grpo.reward_files.
func packageRoots(dir, file string, files []string) []string {
	root, _ := moduleOf(dir, file)
	path := []string{root, filepath.Dir(file)}
	for _, name := range files {
		entries, _ := os.ReadDir(Resolve(dir, name))
		if filepath.Ext(name) == ".py" || slices.ContainsFunc(entries, func(e os.DirEntry) bool { return filepath.Ext(e.Name()) == ".py" }) {
			path = append(path, filepath.Dir(filepath.Clean(name)))
		}
	}
	return slices.Compact(path)
}

// namespaceRoots returns the further parents of packages without __init__.py. Such a folder counts only if it holds
// the reward's file or is in train.grpo.reward_files, and if that file imports one of its modules by the folder's name.
func namespaceRoots(dir, file string, files []string) (roots []string) {
	source, _ := os.ReadFile(Resolve(dir, file)) // reward.CheckSource reports a missing file
	var modules []string
	for _, statement := range importStatement.FindAllStringSubmatch(string(source), -1) {
		if !strings.HasPrefix(statement[1], ".") {
			modules = append(modules, modulesOf(statement)...)
		}
	}
	folders := slices.Clone(files)
	for folder := filepath.Dir(file); strings.Trim(folder, "./") != ""; folder = filepath.Dir(folder) {
		folders = append(folders, folder)
	}
	known := packageRoots(dir, file, files)
	for _, folder := range folders {
		root, name := filepath.Dir(filepath.Clean(folder)), filepath.Base(folder)
		isImported := slices.ContainsFunc(modules, func(module string) bool {
			below, ok := strings.CutPrefix(strings.TrimPrefix(module, "."), name+".")
			return ok && filesOfModule(dir, folder, below) != nil
		})
		if isImported && !slices.Contains(known, root) && !slices.Contains(roots, root) {
			roots = append(roots, root)
		}
	}
	return roots
}

// splitImportPath divides importPath into the directories that precede the installed packages and those
// that follow them. As for a script, local modules win, with three exceptions. A package's own folder comes
// last, since Python would not search it at all. So does a folder with a module that imports its own name,
// as verl's math_verify.py does, which can only mean the installed package, and so do the namespaceRoots.
func splitImportPath(spec, file string, files []string) (first, last []string) {
	late := namespaceRoots(".", file, files)
	if root, _ := moduleOf(".", file); root != filepath.Dir(file) {
		late = append(late, filepath.Dir(file))
	}
	for _, source := range Sources(".", []string{spec}, files) {
		if importsOwnName(source) {
			late = append(late, filepath.Dir(source))
		}
	}
	for _, dir := range importPath(".", file, files) {
		if slices.Contains(late, dir) {
			last = append(last, dir)
		} else {
			first = append(first, dir)
		}
	}
	return first, last
}

func importsOwnName(file string) bool {
	source, _ := os.ReadFile(file) // reward.CheckSource reports a missing file
	own := strings.TrimSuffix(filepath.Base(file), ".py")
	for _, statement := range importStatement.FindAllStringSubmatch(string(source), -1) {
		for module := range strings.SplitSeq(cmp.Or(statement[1], statement[2]), ",") {
			if words := strings.Fields(module); len(words) > 0 && strings.HasPrefix(words[0]+".", own+".") {
				return true
			}
		}
	}
	return false
}

// hasNamesake reports whether another reward's file has the same module name as file.
func hasNamesake(file string, specs []string) bool {
	root, module := moduleOf(".", file)
	return slices.ContainsFunc(specs, func(spec string) bool {
		otherFile, _, isPython := ParseEntry(spec)
		otherRoot, other := moduleOf(".", otherFile)
		return isPython && other == module && otherRoot != root
	})
}
