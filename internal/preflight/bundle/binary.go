package bundle

import (
	"cmp"
	"debug/buildinfo"
	"debug/elf"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/version"
)

const (
	modulePath  = version.Module
	glibcLoader = "/lib64/ld-linux-x86-64.so.2"
	// awsGlibc is the minor version of glibc 2 in awsImage. The scripts in tools/release have it too.
	awsGlibc = 34

	// siblingName is the output of make build-linux, which is looked for in the client's directory.
	siblingName = "gofsdp-linux-amd64"
	buildLinux  = "make build-linux in gofsdp's source tree"
)

// awsImage matches the default image's known releases, by tag or by digest alone.
var awsImage = lazyregexp.New(`(^|/)deep-learning-containers/ray(:train-ml-cuda(-v1(\.[01](\.\d+)?)?)?($|@)|@)`)

// Target is where a binary will run.
type Target struct {
	GPUs  bool   // the job trains on GPUs
	Image string // of the pods; empty if it is unknown
}

// program is what an executable says about itself.
type program struct {
	build  *debug.BuildInfo // nil if it is not a Go program
	loader string           // the ELF interpreter; empty if it is linked statically
	glibc  int              // the minor version of glibc 2 that it needs, or 0
}

// client is the running program.
type client struct {
	path  string
	build version.Build
}

// findBinary returns the program at path, or else this one or its sibling, and checks that it can
// run on the target. What depends on an unknown part of the target is a warning.
func findBinary(path string, target *Target) (_ file, warnings []string, err error) {
	self, err := os.Executable()
	if err != nil && path == "" {
		return file{}, nil, err
	}
	info, _ := debug.ReadBuildInfo()
	return client{self, version.Running(info)}.findBinary(path, target)
}

func (c client) findBinary(path string, target *Target) (file, []string, error) {
	if path != "" {
		if _, err := os.Stat(path); err != nil {
			return file{}, nil, fmt.Errorf("--binary: %w", err)
		}
		return c.checkBinary(path, path, target, "run "+buildLinux+", and pass its bin/"+siblingName+" as --binary")
	}
	if resolved, err := filepath.EvalSymlinks(c.path); err == nil { // on macOS, os.Executable can return a link
		c.path = resolved
	}
	dir := filepath.Dir(c.path)
	fix := fmt.Sprintf("run %s, and keep its bin/%s in %s or pass it as --binary", buildLinux, siblingName, dir)
	own, warnings, err := c.checkBinary(c.path, fmt.Sprintf("this program (%s/%s)", runtime.GOOS, runtime.GOARCH), target, fix)
	sibling := filepath.Join(dir, siblingName)
	if info, missing := os.Stat(sibling); (err != nil || len(warnings) > 0) && missing == nil && !info.IsDir() {
		p, _ := readProgram(sibling, info)
		if build := version.Recorded(p.build); p.hasGofsdp() && build.Differs(c.build) {
			return file{}, nil, fmt.Errorf("%s was built from gofsdp %v, but this program from %v, so the job would get other defaults%s", sibling, build, c.build,
				text.Remedies("run "+buildLinux+", and copy its bin/"+siblingName+" there", "use it anyway with --binary "+text.ShellJoin(sibling)))
		}
		return c.checkBinary(sibling, sibling, target, fix)
	}
	return own, warnings, err
}

// checkBinary checks the program at path. Its messages begin with name and end with fix.
func (c client) checkBinary(path, name string, target *Target, fix string) (_ file, warnings []string, err error) {
	if path, err = filepath.Abs(path); err != nil {
		return file{}, nil, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return file{}, nil, err
	}
	p, ok := readProgram(path, info)
	var problem string
	switch {
	case !ok:
		problem = "is not a linux/amd64 executable, so the cluster cannot run it"
	case path != c.path && !p.hasGofsdp():
		problem = "is not gofsdp: it has no Go build information that lists " + modulePath
	default:
		problem, warnings = p.check(target)
	}
	if problem != "" {
		return file{}, nil, fmt.Errorf("%s %s; %s", name, problem, fix)
	}
	if build := version.Recorded(p.build); path != c.path && build.Differs(c.build) {
		warnings = append(warnings, fmt.Sprintf("was built from gofsdp %v, but this program from %v, so the cluster may read the config differently", build, c.build))
	}
	for i, warning := range warnings {
		warnings[i] = fmt.Sprintf("%s %s; %s", name, warning, fix)
	}
	return file{path: path, size: info.Size(), mode: 0o755}, warnings, nil
}

// readProgram reports whether path is a complete linux/amd64 executable. It reads nothing
// that stripping removes.
func readProgram(path string, info os.FileInfo) (p program, ok bool) {
	if !info.Mode().IsRegular() {
		return p, false
	}
	f, err := elf.Open(path)
	if err != nil {
		return p, false
	}
	defer f.Close()
	for _, segment := range f.Progs {
		if segment.Off+segment.Filesz > uint64(info.Size()) {
			return p, false
		} else if segment.Type == elf.PT_INTERP {
			loader, _ := io.ReadAll(segment.Open())
			p.loader = strings.TrimRight(string(loader), "\x00")
		}
	}
	libraries, _ := f.DynamicVersionNeeds() // a static program has none
	for _, library := range libraries {
		for _, need := range library.Needs {
			p.glibc = max(p.glibc, glibcMinor(need.Dep))
		}
	}
	p.build, _ = buildinfo.ReadFile(path)
	isExecutable := slices.Contains([]string{"exe", "pie"}, p.setting("-buildmode", "exe"))
	return p, f.Machine == elf.EM_X86_64 && p.setting("GOOS", "linux") == "linux" && isExecutable
}

// glibcMinor returns the release of glibc 2 that introduced a symbol version, or 0.
func glibcMinor(version string) (minor int) {
	if version == "GLIBC_ABI_DT_RELR" {
		return 36
	}
	_, _ = fmt.Sscanf(version, "GLIBC_2.%d", &minor) // other libraries have other names
	return minor
}

func (p program) setting(key, fallback string) string {
	if p.build != nil {
		for _, s := range p.build.Settings {
			if s.Key == key {
				return s.Value
			}
		}
	}
	return fallback
}

// hasGofsdp reports whether the program is built from gofsdp's module or depends on it.
func (p program) hasGofsdp() bool {
	isGofsdp := func(m *debug.Module) bool { return m.Path == modulePath }
	return p.build != nil && (isGofsdp(&p.build.Main) || slices.ContainsFunc(p.build.Deps, isGofsdp))
}

// check returns why the program cannot run on the target, or else why it may not.
func (p program) check(target *Target) (problem string, warnings []string) {
	var noGPUs, libc string
	switch {
	case p.setting("CGO_ENABLED", "1") == "0":
		noGPUs = "was built without cgo, so it cannot use GPUs"
	case p.loader == "":
		noGPUs = "is linked statically, so it cannot load the GPU driver"
	}
	switch {
	case cmp.Or(p.loader, glibcLoader) != glibcLoader:
		libc = fmt.Sprintf("needs the loader %s, which the default image lacks", p.loader)
	case p.glibc > awsGlibc:
		libc = fmt.Sprintf("needs glibc 2.%d, but the default image has 2.%d", p.glibc, awsGlibc)
	}
	switch {
	case target == nil:
	case target.GPUs && noGPUs != "":
		return noGPUs + ", and the job needs them (scaling.device)", nil
	case awsImage.MatchString(target.Image):
		return libc, nil
	default:
		noGPUs = ""
	}
	return "", slices.DeleteFunc([]string{noGPUs, libc}, func(s string) bool { return s == "" })
}
