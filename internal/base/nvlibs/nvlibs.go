// Package nvlibs has the rules for which cuBLAS and NCCL suit a machine, what NCCL needs of it, and how to install
// them. The library search, doctor and a run share these rules. It loads no library.
package nvlibs

import (
	"debug/elf"
	"fmt"
	"strconv"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Target is what a library must work with. A field that is 0 is unknown, and rules out nothing.
type Target struct {
	Driver int    // the driver's CUDA version: 12080 is 12.8
	GPU    string // the first GPU's name
	Major  int    // of its compute capability
}

// minNCCL is the oldest supported minor version of NCCL 2. nccl/table.h has its ncclConfig_t layout, which a new
// major version may change.
const minNCCL = 27

// NCCLRequirement states the supported versions.
const NCCLRequirement = "NCCL 2.27 or newer is needed"

// CheckNCCL returns why the NCCL at path is unsuitable, as a clause that follows its name, or "".
// version is such as "2.29.7".
func (t Target) CheckNCCL(path, version string) string {
	if major, minor := parseVersion(version); version != "" && (major != 2 || minor < minNCCL) {
		return fmt.Sprintf("is NCCL %s, which is not supported; %s", version, NCCLRequirement)
	}
	return t.checkToolkit(ncclToolkit(path))
}

// CheckBLAS is CheckNCCL for cuBLAS, whose version follows that of the CUDA toolkit.
func (t Target) CheckBLAS(version string) string {
	const blackwell = 10
	major, minor := parseVersion(version)
	if t.Major >= blackwell && major == 12 && minor < 8 {
		return fmt.Sprintf("is cuBLAS %s, which does not support the %s; cuBLAS 12.8 or newer is needed", version, t.GPU)
	}
	return t.checkToolkit(major)
}

// checkToolkit applies CUDA's compatibility rule: a driver runs libraries of its own major version and earlier ones.
func (t Target) checkToolkit(major int) string {
	if supported := t.Driver / 1000; supported > 0 && major > supported {
		return fmt.Sprintf("is built for CUDA %d, but the driver supports only CUDA %d.%d; a build for CUDA %[2]d is needed",
			major, supported, t.Driver%1000/10)
	}
	return ""
}

func parseVersion(version string) (major, minor int) {
	_, _ = fmt.Sscanf(version, "%d.%d", &major, &minor) // 0 means unknown
	return major, minor
}

// ncclBanner matches VERSION_STRING of NCCL's src/init.cc.
var ncclBanner = lazyregexp.New(`NCCL version [\w.]+\+cuda(\d+)\.`)

// ncclToolkit returns the major CUDA version that an NCCL file was built for, or 0 if it is unknown. No function
// of NCCL reports it, and the builds for CUDA 12 and 13 have the same file name.
func ncclToolkit(path string) (major int) {
	f, err := elf.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	section := f.Section(".rodata")
	if section == nil {
		return 0
	}
	constants, _ := section.Data() // the loader reports a damaged file
	if match := ncclBanner.FindSubmatch(constants); match != nil {
		major, _ = strconv.Atoi(string(match[1]))
	}
	return major
}

// A Wheel is a pip package of NVIDIA's, and the directory below the user's home in which to install it.
// PyTorch pins these packages, so another version must stay out of its environment. Each has its own directory,
// because pip replaces the whole of nvidia/ in its target.
type Wheel struct{ Requirement, Dir string }

// The wheels that errors advise. NCCL's build for CUDA 12 works with every supported driver.
var (
	NCCL   = Wheel{"nvidia-nccl-cu12==2.29.7", ".local/share/gofsdp/nccl"}
	BLAS12 = Wheel{"nvidia-cublas-cu12==12.8.4.1", ".local/share/gofsdp/cublas"}
	BLAS13 = Wheel{"nvidia-cublas==13.1.1.3", BLAS12.Dir}
)

// BLAS returns the wheel of cuBLAS for the target.
func (t Target) BLAS() Wheel {
	if t.Driver >= 13000 {
		return BLAS13
	}
	return BLAS12
}

// Advice says how to provide the library. override names the variable for its path, if it has one.
func (w Wheel) Advice(override string, isSet bool) string {
	advice := fmt.Sprintf("install it (pip install -U --target ~/%s %s)", w.Dir, w.Requirement)
	if isSet {
		advice += " and unset " + override
	}
	if override != "" {
		advice += fmt.Sprintf(", or set %s to its path", override)
	}
	return advice
}
