package pydeps

import (
	"archive/zip"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
)

// PackagesKey is the config key that lists the rewards' packages.
const PackagesKey = "train.grpo.reward_packages"

// The grammar of PEP 508, narrowed so that an entry is one literal line of a requirements file. There, pip reads
// a word that starts with "-" as an option and " #" as a comment, expands ${NAME}, and joins lines at a backslash.
const (
	namePattern    = `[A-Za-z0-9](?:[\w.-]*[A-Za-z0-9])?`
	extrasPattern  = `(?: *\[ *` + namePattern + `(?: *, *` + namePattern + `)* *\])?`
	clausePattern  = `(?:===?|[<>]=?|[~!]=) *v?\d[\w.*+!-]*`
	versionPattern = clausePattern + `(?: *, *` + clausePattern + `)*`
	urlPattern     = `[a-z][a-z+]*://[\w.~:/?#@!&*+,=%\[\]-]+`
	operandPattern = `(?:[a-z_]+|"[\w.*+-]*"|'[\w.*+-]*')`
	testPattern    = `[( ]*` + operandPattern + `(?: *(?:===?|[<>]=?|[~!]=) *| +(?:not +)?in +)` + operandPattern + `[) ]*`
	markerPattern  = `;` + testPattern + `(?:\b(?:and|or)\b` + testPattern + `)*`
)

var (
	indexEntry = lazyregexp.New(`^(` + namePattern + `)` + extrasPattern + ` *(` +
		versionPattern + `|\( *` + versionPattern + ` *\))? *(` + markerPattern + `)?$`)
	urlEntry    = lazyregexp.New(`^(?:(` + namePattern + `)` + extrasPattern + ` *@ *)?(` + urlPattern + `)(?: +` + markerPattern + `)?$`)
	wheelEntry  = lazyregexp.New(`^([\w./][\w./+!-]*\.whl)` + extrasPattern + `$`)
	wheelName   = lazyregexp.New(`^([\w.]+)-\d[\w.+!]*(?:-\d\w*)?-[\w.]+-[\w.]+-([\w.]+)\.whl$`) // the project and the platforms
	fileSuffix  = lazyregexp.New(`\.(txt|in|toml|zip|tgz|tar(\.\w+)?)$`)
	exactPin    = lazyregexp.New(`^== *([\d.]+)$`)
	separators  = lazyregexp.New(`[-_.]+`)
	urlLastName = lazyregexp.New(`/([\w.]+)-\d[^/]*$|/([\w-]+)(?:\.git)?(?:@[^/]*)?/?$`) // of an archive or a repository
)

// Package is a parsed entry of train.grpo.reward_packages.
type Package struct {
	Entry string // as written
	Name  string // normalized; for a URL without a name, a guess or empty
	Wheel string // the path of a local wheel, or empty

	version string // if the entry asks for exactly one release on every platform
}

// ParsePackage reads one entry: a requirement, or the path of a wheel. It does no I/O.
func ParsePackage(entry string) (Package, error) {
	if redact.HasCredential(entry) {
		return Package{}, errors.New("an entry has a credential, which Ray would show to every dashboard user; download the wheel and list its path, or put the credential in the pods' pip configuration")
	}
	p, problem := Package{Entry: entry}, ""
	switch wheel, url, index := wheelEntry.FindStringSubmatch(
		entry), urlEntry.FindStringSubmatch(entry), indexEntry.FindStringSubmatch(entry); {
	case wheel != nil:
		if parts := wheelName.FindStringSubmatch(path.Base(wheel[1])); parts != nil {
			p.Name, p.Wheel = parts[1], wheel[1]
		} else {
			problem = "pip needs a wheel's original file name, such as graders-1.0-py3-none-any.whl"
		}
	case url != nil:
		if p.Name = url[1]; p.Name == "" {
			p.Name = urlLastName.ReplaceAllString(urlLastName.FindString(url[2]), "$1$2")
		}
	case strings.HasPrefix(strings.TrimSpace(entry), "-"):
		problem = "pip's options are not accepted; list each requirement, and choose another index with PIP_INDEX_URL in the pods' environment"
	case fileSuffix.MatchString(entry):
		problem = "the only files that can be listed are wheels; list the lines of a requirements file, or build a wheel with pip wheel"
	case index != nil:
		p.Name = index[1]
		if pin := exactPin.FindStringSubmatch(index[2]); pin != nil && index[3] == "" {
			p.version = pin[1]
		}
	case strings.HasSuffix(entry, ".whl"):
		problem = "a wheel's path may have only letters, digits and . _ + - /; move the file"
	default:
		problem = "expected one requirement, such as math-verify==0.9.0 or NAME @ URL, or the path of a wheel (.whl)"
	}
	if problem != "" {
		return Package{}, fmt.Errorf("%q: %s", entry, problem)
	}
	p.Name = normalizeName(p.Name)
	return p, nil
}

// ParsePackages returns the valid entries. The config's check reports the others.
func ParsePackages(entries []string) (packages []Package) {
	for _, entry := range entries {
		if p, err := ParsePackage(entry); err == nil {
			packages = append(packages, p)
		}
	}
	return packages
}

// normalizeName returns the form in which project names are compared (PEP 503).
func normalizeName(name string) string {
	return strings.ToLower(separators.ReplaceAllString(name, "-"))
}

// RayRequirement returns the package's line in the pip field of a Ray job. Ray runs pip in an empty
// directory, and passes it the job's working directory in a variable.
func (p Package) RayRequirement() string {
	if p.Wheel != "" && !path.IsAbs(p.Wheel) {
		return "${RAY_RUNTIME_ENV_CREATE_WORKING_DIR}/" + path.Clean(p.Wheel) + strings.TrimPrefix(p.Entry, p.Wheel)
	}
	return p.Entry
}

// RayRequirements returns the pip field of a Ray job that installs the entries.
func RayRequirements(entries []string) (lines []string) {
	for _, p := range ParsePackages(entries) {
		lines = append(lines, p.RayRequirement())
	}
	return lines
}

// CheckWheel returns an error if the package is a wheel in dir that no Linux node can install.
func (p Package) CheckWheel(dir string) error {
	if p.Wheel == "" {
		return nil
	}
	if platforms := wheelName.FindStringSubmatch(path.Base(p.Wheel))[2]; platforms != "any" && !strings.Contains(platforms, "linux") {
		return fmt.Errorf("%s is built for %s, but the nodes run Linux; list a manylinux wheel, or the package's name", p.Wheel, platforms)
	}
	_, err := wheelModules(Resolve(dir, p.Wheel))
	return err
}

// CheckTags returns an error if the package is a wheel that CPython 3.python cannot install on x86-64 with glibc.
func (p Package) CheckTags(python int) error {
	if p.Wheel == "" {
		return nil
	}
	tags := strings.Split(strings.TrimSuffix(path.Base(p.Wheel), ".whl"), "-")
	tags, own := tags[len(tags)-3:], fmt.Sprint("cp3", python)
	has := func(i int, tag string) bool { return slices.Contains(strings.Split(tags[i], "."), tag) }
	runs := has(0, own) && has(1, own) || (has(0, "py3") || has(0, own)) && has(1, "none")
	for minor := range python + 1 {
		runs = runs || has(0, fmt.Sprint("cp3", minor)) && has(1, "abi3") || has(0, fmt.Sprint("py3", minor)) && has(1, "none")
	}
	if runs && nodePlatform.MatchString(tags[2]) {
		return nil
	}
	return fmt.Errorf("it is built for %s, but the image has Python 3.%d on x86-64; list the package's name, or the wheel from: pip download --no-deps --python-version 3.%[2]d --platform manylinux_2_28_x86_64 --platform manylinux2014_x86_64 %s",
		strings.Join(tags, "-"), python, p.Name)
}

var nodePlatform = lazyregexp.New(`\b(any|(many)?linux[\d_]*x86_64)\b`)

// wheelModules returns the top-level modules in a wheel.
func wheelModules(file string) (modules []string, _ error) {
	archive, err := zip.OpenReader(file)
	if err == nil {
		defer archive.Close()
		if found, _ := fs.Glob(archive, "*.dist-info/WHEEL"); found == nil {
			err = errors.New("it has no .dist-info/WHEEL")
		}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s as a wheel (%w); build or download it again", file, err)
	}
	for _, f := range archive.File {
		_, below, _ := strings.Cut(f.Name, "lib/") // NAME.data/purelib and platlib are installed like the root
		if top, _, _ := strings.Cut(f.Name, "/"); !strings.HasSuffix(top, ".data") {
			below = ""
		}
		if module := topModule(cmp.Or(below, f.Name)); !slices.Contains(modules, module) {
			modules = append(modules, module)
		}
	}
	return modules, nil
}

// topModule returns the first part of a dotted name or of a relative path.
func topModule(name string) string {
	return name[:strings.IndexAny(name+".", "./")]
}

// provides reports whether the package has a top-level module. Only a readable wheel tells for
// certain; otherwise the names are compared.
func (p Package) provides(dir, module string) bool {
	if p.Wheel != "" {
		if modules, err := wheelModules(Resolve(dir, p.Wheel)); err == nil {
			return slices.Contains(modules, module)
		}
	}
	name := normalizeName(module)
	return slices.Contains([]string{
		name, "py" + name, "python-" + name, name + "-python", name + "-py", knownPackages()[module],
	}, p.Name) && p.Name != ""
}
