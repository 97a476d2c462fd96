package bundle

import (
	"cmp"
	"debug/buildinfo"
	"debug/elf"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
)

const (
	modulePath  = "github.com/gofsdp/gofsdp"
	glibcLoader = "/lib64/ld-linux-x86-64.so.2"
	// awsGlibc is the minor version of glibc 2 in awsImage. tools/release/build.sh checks it too.
	awsGlibc = 34

	binaryFix = "pass --binary with a build from make release, made on linux/amd64 with Debian 12 or older (a container will do). " +
		"Cross-compiling with GOOS=linux turns cgo off, and such a build trains only on CPUs"
)

// awsImage matches the default image's known releases, by tag or by digest alone.
var awsImage = regexp.MustCompile(`(^|/)deep-learning-containers/ray(:train-ml-cuda(-v1(\.[01](\.\d+)?)?)?($|@)|@)`)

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

// findBinary checks that the program at path, or else this one, can run on the target. What
// depends on an unknown part of the target is a warning.
func findBinary(path string, target *Target) (_ file, warnings []string, err error) {
	name, own := path, path == ""
	if own {
		name = fmt.Sprintf("this program (%s/%s)", runtime.GOOS, runtime.GOARCH)
		path, err = os.Executable()
	} else {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return file{}, nil, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return file{}, nil, fmt.Errorf("--binary: %w", err)
	}
	p, ok := readProgram(path, info)
	var problem string
	switch {
	case !ok:
		problem = "is not a linux/amd64 executable, so the cluster cannot run it"
	case !own && !p.hasGofsdp():
		problem = "is not gofsdp: it has no Go build information that lists " + modulePath
	default:
		problem, warnings = p.check(target)
	}
	if problem != "" {
		return file{}, nil, fmt.Errorf("%s %s; %s", name, problem, binaryFix)
	}
	for i, warning := range warnings {
		warnings[i] = fmt.Sprintf("%s %s; make release builds a binary without this limit", name, warning)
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
