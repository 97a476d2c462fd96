package pydeps

import (
	"slices"
	"strings"
)

// Undeclared returns pinned requirements for the packages that were imported, but that are not in AWS's Ray image,
// and that installing packages would not bring. unpinned names those that did not come from an index. The arguments
// are those of MissingImports.
func (e Installation) Undeclared(dir string, specs, files, packages []string) (requirements, unpinned []string) {
	inImage := tableWords(imageModules)
	ignored := append(tableWords(standardModules), localModules(dir, specs, files, Sources(dir, specs, files))...)
	for _, m := range MissingImports(dir, specs, files, packages) { // those have their own message
		ignored = append(ignored, m.Module)
	}
	var present, loaded []string
	for _, p := range ParsePackages(packages) {
		present = append(present, p.Name)
	}
	for _, d := range e.Distributions {
		isLoaded := func(module string) bool {
			return slices.Contains(e.Imported, module) && !slices.Contains(ignored, module)
		}
		isInImage := slices.ContainsFunc(d.Modules, func(module string) bool { return slices.Contains(inImage, module) })
		if !isInImage && slices.ContainsFunc(d.Modules, isLoaded) {
			loaded = append(loaded, d.Name)
		}
	}
	present = e.withDependencies(present)
	slices.Sort(loaded)
	for _, name := range slices.Compact(loaded) {
		switch d, _ := e.find(name); {
		case slices.Contains(present, name):
		case d.Direct:
			unpinned = append(unpinned, name)
		default:
			requirements = append(requirements, d.pin())
		}
	}
	return requirements, unpinned
}

// withDependencies returns those of the named distributions that are installed, and all that they require.
func (e Installation) withDependencies(names []string) (all []string) {
	names = slices.Clone(names)
	for i := 0; i < len(names); i++ {
		if d, ok := e.find(names[i]); ok && !slices.Contains(all, d.Name) {
			all = append(all, d.Name)
			names = append(names, d.Requires...)
		}
	}
	return all
}

// pin returns the requirement for d's version, without a local label such as +cpu, which an index lacks.
func (d distribution) pin() string {
	version, _, _ := strings.Cut(d.Version, "+")
	return d.Name + "==" + version
}
