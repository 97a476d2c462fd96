package pydeps

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/rl/pyworker"
)

// Installation is what the child's Python has installed.
type Installation struct {
	Python        string         // its version
	Distributions []distribution // in the order of the import path
	Imported      []string       // the top-level modules that the rewards have imported so far
}

// distribution is an installed package.
type distribution struct {
	Name, Version string
	Modules       []string // top-level
	Requires      []string // the names of its dependencies, without those of extras
	// Direct says that it came from a file, a directory or a URL, not from an index. Content is
	// then the hash of the archive or the commit, if the installer recorded one.
	Direct  bool
	Content string
}

// InspectRequest asks the worker for its Installation.
type InspectRequest struct{}

func (InspectRequest) Op() string { return "inspect" }

// Inspect returns what a child has installed and imported.
func Inspect(ctx context.Context, python *pyworker.Child) (e Installation, _ error) {
	err := python.Call(ctx, InspectRequest{}, pyworker.Limit{Timeout: pyworker.ImportTimeout}, &e)
	for i, d := range e.Distributions {
		e.Distributions[i].Name = normalizeName(d.Name)
	}
	return e, err
}

// find returns the distribution of that name which Python would import.
func (e Installation) find(name string) (distribution, bool) {
	name = normalizeName(name)
	if i := slices.IndexFunc(e.Distributions, func(d distribution) bool { return d.Name == name }); i >= 0 {
		return e.Distributions[i], true
	}
	return distribution{}, false
}

// Versions identifies the Python that runs the rewards.
type Versions struct {
	Python string
	// Packages has the version of each package that is listed or was imported, and of their dependencies.
	// That of a wheel or a repository also identifies its content, which can change under one version.
	Packages map[string]string
}

// Versions returns those of the listed packages and of the imported ones. It warns of each listed version that is not installed.
func (e Installation) Versions(listed []string, warnf func(string, ...any)) Versions {
	var names []string
	for _, p := range ParsePackages(listed) {
		names = append(names, p.Name)
		if d, ok := e.find(p.Name); ok && p.version != "" && release(d.Version) != release(p.version) {
			warnf("%s lists %s, but python3 has %s; to match a cluster, run: %s", PackagesKey, p.Entry, d.Version, installCommand("python3", p.Entry))
		}
	}
	for _, d := range e.Distributions {
		if slices.ContainsFunc(d.Modules, func(module string) bool { return slices.Contains(e.Imported, module) }) {
			names = append(names, d.Name)
		}
	}
	v := Versions{Python: e.Python, Packages: map[string]string{}}
	for _, name := range e.withDependencies(names) {
		d, _ := e.find(name)
		v.Packages[name] = d.Version
		if d.Content != "" {
			v.Packages[name] += fmt.Sprintf(" (%.12s)", d.Content)
		}
	}
	return v
}

var versionPadding = lazyregexp.New(`(\.0)*(\+.*)?$`)

// release drops the parts of a version that == ignores: trailing zeros, and a local label such as +cpu.
func release(version string) string { return versionPadding.ReplaceAllString(version, "") }

// IdentifyPackages returns requirements for imports, and the imports for which it has none. A package that
// this machine's python3 got from an index is pinned to its version. No reward's code is run.
func IdentifyPackages(ctx context.Context, imports []Import) (requirements []string, unknown []Import) {
	if len(imports) == 0 {
		return nil, nil
	}
	var env Installation
	if python, err := pyworker.Start(io.Discard); err == nil {
		env, _ = Inspect(ctx, python) // the table remains
		python.Stop()
	}
	for _, m := range imports {
		var providers []distribution
		for _, d := range env.Distributions {
			if slices.Contains(d.Modules, m.Module) &&
				!slices.ContainsFunc(providers, func(p distribution) bool { return p.Name == d.Name }) {
				providers = append(providers, d)
			}
		}
		requirement := knownPackages()[m.Module]
		if len(providers) == 1 && !providers[0].Direct { // several share a namespace package
			requirement = providers[0].pin()
		}
		if m.needsSwift3() && !strings.HasPrefix(requirement, "ms-swift==3.") {
			requirement = swift3
		}
		if _, err := ParsePackage(requirement); err != nil {
			unknown = append(unknown, m)
		} else if !slices.Contains(requirements, requirement) {
			requirements = append(requirements, requirement)
		}
	}
	return requirements, unknown
}

// Most public plugins import swift3Plugins, which later versions than swift3 lack.
const swift3Plugins, swift3 = "swift.plugin", "ms-swift<4"

func (m Import) needsSwift3() bool {
	if m.Module != topModule(swift3Plugins) {
		return false
	}
	source, _ := os.ReadFile(m.File) // the trial call reports an unreadable file
	return strings.Contains(string(source), swift3Plugins) && !strings.Contains(string(source), "swift.rewards")
}

func installCommand(python string, entries ...string) string {
	return text.ShellJoin(append([]string{python, "-m", "pip", "install"}, entries...)...)
}

// InstallAdvice says how to give the interpreter python a module that it lacks. entries are the listed packages.
func InstallAdvice(python, module string, entries []string) string {
	const ownModule = ", or list your own module in train.grpo.reward_files"
	name, known := knownPackages()[module]
	listed := slices.ContainsFunc(ParsePackages(entries), func(p Package) bool { return p.provides(".", module) })
	underRay := os.Getenv("RAY_JOB_CONFIG_JSON_ENV_VAR") != ""
	switch {
	case module == swift3Plugins:
		return "it needs " + swift3 + " in " + PackagesKey + ", and outside Ray: " + installCommand(python, swift3)
	case module != topModule(module): // Python has found the parent
		return "this version of " + topModule(module) + " lacks it; install the one that the code was written for and pin it in " + PackagesKey + ownModule
	case underRay && listed:
		return "check the version of its package in " + PackagesKey
	case underRay && known:
		return "add " + name + " to " + PackagesKey
	case underRay:
		return "add its package to " + PackagesKey + ownModule
	case listed:
		return "only Ray installs " + PackagesKey + ", so run: " + installCommand(python, entries...)
	case known:
		return "add " + name + " to " + PackagesKey + " for a cluster, and here run: " +
			installCommand(python, append(slices.Clip(entries), name)...)
	case slices.Contains(tableWords(imageModules), module):
		return "AWS's Ray image has its package; here run: " + installCommand(python, imageProject(module))
	case len(entries) > 0:
		return "install the listed packages with " + installCommand(python, entries...) + "; if none has the module, add its package to " + PackagesKey + ownModule
	}
	return "install its package with " + installCommand(python, "PACKAGE") + " and add it to " + PackagesKey + ownModule
}

// imageProject returns the name on PyPI of a common module of the image, or a placeholder.
func imageProject(module string) string {
	switch module {
	case "sklearn":
		return "scikit-learn"
	case "yaml":
		return "pyyaml"
	case "PIL":
		return "pillow"
	case "datasets", "evaluate", "jinja2", "jsonschema", "numpy", "pandas", "pydantic", "ray", "regex", "requests", "scipy", "sympy", "torch", "transformers":
		return module
	}
	return "PACKAGE"
}
