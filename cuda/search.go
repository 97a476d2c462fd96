//go:build cgo && linux

package cuda

// #include "load.h"
// #include <stdlib.h>
import "C"

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"unsafe"

	"github.com/gofsdp/gofsdp/internal/base/nvlibs"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
)

// target describes the driver and its first GPU, whose architecture all ranks must have. d may be nil.
func (d *Driver) target() nvlibs.Target {
	if d == nil {
		return nvlibs.Target{}
	}
	p, _ := d.Properties(0) // New and Find report the error
	return nvlibs.Target{Driver: d.version, GPU: p.Name, Major: p.Major}
}

// An inspector returns the version of a loaded library, and why it is unsuitable or "".
type inspector func(handle unsafe.Pointer, path string) (version, objection string)

// load opens the first candidate for w that inspect accepts; a nil one accepts any. On failure, the Library
// describes the first rejected file, if there is one, and its Problem also holds the error.
func (s Sources) load(w librarySpec, inspect inspector) (unsafe.Pointer, Library, error) {
	fail := func(err error) (unsafe.Pointer, Library, error) {
		return nil, Library{Name: w.sonames[0], Problem: err.Error()}, err
	}
	list, err := s.candidates(w)
	if err != nil {
		return fail(fmt.Errorf("cuda: %w", err))
	}
	var rejected []Library
	var failures []string // dlopen errors, except for sonames that were simply not found
	for _, c := range list {
		handle, lib, err := c.open()
		if err != nil {
			if !c.system || !thirdparty.LibraryNotFound(err.Error(), c.name) {
				failures = append(failures, err.Error())
			}
			continue
		}
		var objection string
		if inspect != nil {
			lib.Version, objection = inspect(handle, lib.Path)
		}
		if objection == "" {
			return handle, lib, nil
		}
		C.gofsdp_close(handle) // or the dynamic loader would resolve the soname to this file from now on
		lib.Problem = fmt.Sprintf("cuda: %s (%s) %s: %s", lib.Name, lib.Path, objection, w.advice(s))
		rejected = append(rejected, lib)
	}
	switch {
	case len(rejected) > 0:
		return nil, rejected[0], errors.New(rejected[0].Problem)
	case s.overrides(w):
		return fail(fmt.Errorf("%w: %s: %s; set it to the library's path, or unset it", ErrNoLibrary, w.override, strings.Join(failures, "; ")))
	}
	return fail(w.notFoundError(s, failures))
}

// open calls dlopen.
func (c candidate) open() (unsafe.Pointer, Library, error) {
	name := C.CString(c.name)
	defer C.free(unsafe.Pointer(name))
	var why *C.char
	handle := C.gofsdp_open(name, &why)
	if handle == nil {
		defer C.free(unsafe.Pointer(why))
		return nil, Library{}, errors.New(C.GoString(why))
	}
	lib := Library{Name: filepath.Base(c.name), Path: C.GoString(C.gofsdp_path(handle))}
	if real, err := filepath.EvalSymlinks(lib.Path); err == nil {
		lib.Path = real
	}
	return handle, lib, nil
}

// OpenNCCL locates a suitable NCCL, as Find does, and returns its dlopen handle, which must not be closed. If
// NCCL is not installed, the error wraps ErrNoLibrary.
func (s Sources) OpenNCCL() (handle unsafe.Pointer, found Library, err error) {
	d, _, _ := s.open() // NCCL also loads without a driver
	return s.openNCCL(d.target())
}

func (s Sources) openNCCL(t nvlibs.Target) (unsafe.Pointer, Library, error) {
	return s.load(nccl, func(handle unsafe.Pointer, path string) (version, objection string) {
		if v := C.gofsdp_nccl_version(handle); v >= 0 {
			version = ncclVersionText(int(v))
		}
		return version, t.CheckNCCL(path, version)
	})
}

// openBLAS opens libcublasLt and then the libcublas in the same directory, in versions that suit t.
func (s Sources) openBLAS(t nvlibs.Target) (handle unsafe.Pointer, ltFound, found Library, err error) {
	w, ltSpec := blas("libcublas", t.Driver), blas("libcublasLt", t.Driver)
	w.override = OverrideBLAS
	if file := s.env(OverrideBLAS); file != "" {
		ltSpec.preferredDir = filepath.Dir(file)
		if _, major, ok := strings.Cut(filepath.Base(file), ".so."); ok {
			ltSpec.sonames = []string{"libcublasLt.so." + strings.Split(major, ".")[0]}
		}
	}
	if _, ltFound, err = s.load(ltSpec, inspectBLAS(t, "cublasLtGetProperty")); err == nil {
		w.preferredDir = filepath.Dir(ltFound.Path)
		w.sonames = []string{"libcublas.so" + filepath.Ext(ltFound.Name)}
	}
	handle, found, err = s.load(w, inspectBLAS(t, "cublasGetProperty"))
	return handle, ltFound, found, err
}

func inspectBLAS(t nvlibs.Target, symbol string) inspector {
	return func(handle unsafe.Pointer, _ string) (version, objection string) {
		version = blasVersion(handle, symbol)
		return version, t.CheckBLAS(version)
	}
}

// blasVersion returns a cuBLAS library's version, or "" if it does not report one.
func blasVersion(handle unsafe.Pointer, symbol string) string {
	name := C.CString(symbol)
	defer C.free(unsafe.Pointer(name))
	var parts []string
	for part := range 3 {
		n := C.gofsdp_cublas_version(handle, name, C.int(part))
		if n < 0 {
			return ""
		}
		parts = append(parts, fmt.Sprint(n))
	}
	return strings.Join(parts, ".")
}
