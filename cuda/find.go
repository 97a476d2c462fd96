package cuda

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/nvlibs"
)

// Environment variables that give the path of a library. If one is set, only that file is tried.
const (
	OverrideDriver = "GOFSDP_LIBCUDA"
	OverrideBLAS   = "GOFSDP_LIBCUBLAS" // libcublasLt is expected in the same directory
	OverrideNCCL   = "GOFSDP_LIBNCCL"
)

// Sources configures the search for NVIDIA's libraries. The zero value searches this machine.
type Sources struct {
	// Root is prepended to the standard absolute paths, to search a container image that is unpacked
	// in a directory.
	Root string
	// Env looks up environment variables. If it is nil, os.Getenv is used.
	Env func(string) string
}

func (s Sources) env(name string) string {
	if s.Env != nil {
		return s.Env(name)
	}
	return os.Getenv(name)
}

// librarySpec describes how to search for a shared library.
type librarySpec struct {
	name         string   // for error messages
	sonames      []string // in order of preference
	override     string
	wheels       []string     // directories of NVIDIA's pip packages, relative to site-packages
	advised      nvlibs.Wheel // what errors advise to install; its directory is searched before site-packages
	preferredDir string       // searched before all other directories, if set
	companion    string       // a library needed at the same version; directories that lack it come last
	// systemFirst tries the dynamic loader's search path before the known directories.
	systemFirst bool
}

// The driver comes from the host, not the container image. The container runtime mounts it in a
// system directory, and the image's entry point may put a newer one (cuda-compat) first on
// LD_LIBRARY_PATH, so the dynamic loader is tried first. The other libraries come from the image,
// whose LD_LIBRARY_PATH may omit directories or list older copies, so known directories are tried
// first.
var driver = librarySpec{
	name: "libcuda", sonames: []string{"libcuda.so.1"}, override: OverrideDriver, systemFirst: true,
}

var nccl = librarySpec{
	name: "libnccl", sonames: []string{"libnccl.so.2"}, override: OverrideNCCL, wheels: []string{"nvidia/nccl/lib"},
	advised: nvlibs.NCCL,
}

// blas returns the search spec of libcublas or libcublasLt for a driver version. cuBLAS 13 needs a
// CUDA 13 driver, so older drivers prefer cuBLAS 12. libcublas depends on libcublasLt, which is
// opened first.
func blas(name string, driverVersion int) librarySpec {
	majors := []string{"13", "12"}
	if driverVersion > 0 && driverVersion < 13000 {
		slices.Reverse(majors)
	}
	w := librarySpec{name: name, wheels: []string{"nvidia/cu13/lib", "nvidia/cublas/lib"}}
	w.advised = nvlibs.Target{Driver: driverVersion}.BLAS()
	if name == "libcublasLt" {
		w.companion = "libcublas"
	}
	for _, m := range majors {
		w.sonames = append(w.sonames, name+".so."+m)
	}
	return w
}

// candidate is an argument for dlopen: a file path or, if system is set, a soname for the dynamic
// loader to resolve.
type candidate struct {
	name   string
	system bool
}

// candidates returns the existing files and the sonames to try for w, best first. Every location of
// the preferred version comes before any of the other version.
func (s Sources) candidates(w librarySpec) (list []candidate, err error) {
	if w.override != "" {
		if file := s.env(w.override); file != "" {
			if _, err = os.Stat(file); err != nil {
				return nil, fmt.Errorf("%s: %w; set it to the library's path, or unset it", w.override, err)
			}
			// Make the path absolute: dlopen would look up a bare file name on the library search path.
			if file, err = filepath.Abs(file); err != nil {
				return nil, fmt.Errorf("%s: %w", w.override, err)
			}
			return []candidate{{name: file}}, nil
		}
	}
	for _, soname := range w.sonames {
		var files, withoutCompanion []candidate
		for _, folder := range s.folders(w) {
			c := candidate{name: filepath.Join(folder, soname)}
			switch {
			case !exists(c.name) || slices.Contains(files, c) || slices.Contains(withoutCompanion, c):
			case w.companion != "" && !exists(filepath.Join(folder, w.companion+strings.TrimPrefix(soname, w.name))):
				withoutCompanion = append(withoutCompanion, c)
			default:
				files = append(files, c)
			}
		}
		files = append(files, withoutCompanion...)
		system := candidate{name: soname, system: true}
		if w.systemFirst {
			list = append(append(list, system), files...)
		} else {
			list = append(append(list, files...), system)
			list = append(list, s.onLibraryPath(soname, files)...)
		}
	}
	return list, nil
}

// onLibraryPath returns the files of a soname on LD_LIBRARY_PATH that are not yet known. The dynamic loader finds
// only the first, which may be unsuitable.
func (s Sources) onLibraryPath(soname string, known []candidate) (list []candidate) {
	for _, folder := range filepath.SplitList(s.env("LD_LIBRARY_PATH")) {
		c := candidate{name: filepath.Join(folder, soname)}
		if filepath.IsAbs(folder) && exists(c.name) && !slices.Contains(known, c) {
			list = append(list, c)
		}
	}
	return list
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// folders returns the existing directories that may contain w.
func (s Sources) folders(w librarySpec) (list []string) {
	if w.preferredDir != "" {
		list = append(list, w.preferredDir)
	}
	sites := s.sitePackages()
	if home := s.env("HOME"); home != "" {
		sites = slices.Insert(sites, 0, filepath.Join(home, w.advised.Dir))
	}
	for _, site := range sites {
		for _, wheel := range w.wheels {
			list = append(list, filepath.Join(site, wheel))
		}
	}
	for _, pattern := range []string{
		"/usr/local/nvidia/lib64", "/usr/local/cuda/lib64", "/usr/local/cuda-1[0-9]*/lib64",
		"/usr/lib64", "/usr/lib/*-linux-gnu", "/usr/local/lib", "/usr/lib/wsl/lib",
	} {
		found, _ := filepath.Glob(s.Root + pattern) // Glob fails only on a malformed pattern
		slices.Reverse(found)                       // newest version first
		list = append(list, found...)
	}
	return slices.DeleteFunc(list, func(folder string) bool { return !exists(folder) })
}

// sitePackages returns the Python package directories of the active environment, of the AWS deep
// learning containers (/opt/venv), of the python3 on PATH, and of the system.
func (s Sources) sitePackages() (list []string) {
	for _, p := range filepath.SplitList(s.env("PYTHONPATH")) {
		if p != "" {
			list = append(list, p)
		}
	}
	prefixes := []string{s.env("VIRTUAL_ENV"), s.env("CONDA_PREFIX"), s.Root + "/opt/venv"}
	for _, dir := range filepath.SplitList(s.env("PATH")) {
		if exists(filepath.Join(dir, "python3")) {
			prefixes = append(prefixes, filepath.Dir(dir))
			break
		}
	}
	prefixes = append(prefixes, s.Root+"/usr/local", s.Root+"/usr")
	if home := s.env("HOME"); home != "" {
		prefixes = append(prefixes, filepath.Join(home, ".local"))
	}
	for _, prefix := range prefixes {
		if prefix == "" {
			continue
		}
		for _, pattern := range []string{"lib/python3*/site-packages", "lib64/python3*/site-packages", "lib/python3*/dist-packages"} {
			found, _ := filepath.Glob(filepath.Join(prefix, pattern))
			for _, dir := range found {
				if !slices.Contains(list, dir) {
					list = append(list, dir)
				}
			}
		}
	}
	return list
}

// notFoundError returns the error for a library that no candidate provided, with installation
// advice.
func (w librarySpec) notFoundError(s Sources, failures []string) error {
	text := fmt.Sprintf("%s was not found on the system library path", w.sonames[0])
	if folders := s.folders(w); len(folders) > 0 {
		text += fmt.Sprintf(" or in %s", strings.Join(folders, ", "))
	}
	if len(failures) > 0 {
		text = fmt.Sprintf("%s cannot be opened: %s", w.sonames[0], strings.Join(failures, "; "))
	}
	return fmt.Errorf("%w: %s; %s", ErrNoLibrary, text, w.advice(s))
}

// advice says how to provide w.
func (w librarySpec) advice(s Sources) string {
	if w.name == driver.name {
		return "install NVIDIA's driver, or start the container with its GPUs (docker run --gpus all, nvidia.com/gpu in Kubernetes), or set " + w.override + " to its path"
	}
	return w.advised.Advice(w.override, s.overrides(w))
}

// overrides reports whether the environment gives the path of w.
func (s Sources) overrides(w librarySpec) bool { return w.override != "" && s.env(w.override) != "" }
