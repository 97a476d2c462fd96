// Command staticcheck is honnef.co/go/tools' command with the analyzers of go vet added. Each would otherwise load and
// type-check every package and all of its dependencies. `make lint-cgo` has cgocall, which needs cgo's sources.
package main

import (
	"go/build"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/suite/vet"
	"honnef.co/go/tools/lintcmd"
	"honnef.co/go/tools/lintcmd/version"
	"honnef.co/go/tools/simple"
	"honnef.co/go/tools/staticcheck"
	"honnef.co/go/tools/stylecheck"
	"honnef.co/go/tools/unused"
)

func main() {
	cmd := lintcmd.NewCommand("staticcheck")
	cmd.SetVersion(version.Version, version.MachineVersion)
	cmd.ParseFlags(os.Args[1:])
	for _, a := range slices.Concat(simple.Analyzers, staticcheck.Analyzers, stylecheck.Analyzers) {
		if !a.Doc.NonDefault { // staticcheck would run it, and drop its findings
			cmd.AddAnalyzers(a)
		}
	}
	cmd.AddAnalyzers(unused.Analyzer)
	for _, a := range vet.Suite {
		if a.Name != "cgocall" && a.Name != "scannererr" { // Go 1.27's vet lacks the second
			adapt(a)
			cmd.AddBareAnalyzers(a)
		}
	}
	cmd.Run()
}

// adapt gives an analyzer what go vet passes to it and staticcheck does not.
func adapt(a *analysis.Analyzer) {
	run := a.Run
	a.Run = func(pass *analysis.Pass) (any, error) {
		report := pass.Report
		pass.Report = func(d analysis.Diagnostic) {
			d.Category = "" // staticcheck drops a finding whose category is no analyzer's name
			report(d)
		}
		pass.ReadFile = os.ReadFile
		if a.Name == "buildtag" || a.Name == "directive" {
			pass.IgnoredFiles = ignoredFiles(pass)
		}
		return run(pass)
	}
}

// ignoredFiles returns the files of a package's directory that build constraints exclude.
func ignoredFiles(pass *analysis.Pass) (paths []string) {
	if len(pass.Files) == 0 {
		return nil
	}
	dir := filepath.Dir(pass.Fset.Position(pass.Files[0].Package).Filename)
	pkg, _ := build.ImportDir(dir, 0) // it lists the files despite an error
	for _, name := range slices.Concat(pkg.IgnoredGoFiles, pkg.IgnoredOtherFiles) {
		paths = append(paths, filepath.Join(dir, name))
	}
	return paths
}
