package kernels

import (
	"embed"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// Kernel describes a PTX entry point and the resource limits that its compiled code must meet.
type Kernel struct {
	Name   string       // entry point
	Module string       // name of the PTX module that contains it
	Args   reflect.Type // Go type of its only parameter, a struct
	// Threads is the maximum block size: the first argument of __launch_bounds__.
	Threads int
	// Blocks is the required occupancy, and the second argument of __launch_bounds__: this many blocks must fit in one
	// SM's registers and shared memory. Every supported SM holds at least 1,536 threads.
	Blocks int
	// Shared is the maximum dynamic shared memory of any launch, in bytes.
	Shared int
	// Spills is the allowed register spill, in bytes. A nonzero value needs a comment that justifies it.
	Spills int
}

// registers is the number of 32-bit registers per SM.
const registers = 65536

// Fits returns an error if k, compiled to `used` registers per thread and `spilled` bytes of spills, exceeds its spill
// limit or misses its occupancy. Registers are allocated per warp, in units of 256.
func (k Kernel) Fits(used, spilled int) error {
	perBlock := (k.Threads + 31) / 32 * 32 * ((used + 7) / 8 * 8)
	switch {
	case spilled > k.Spills:
		return fmt.Errorf("%s: %d bytes of registers are spilled, %d are allowed", k.Name, spilled, k.Spills)
	case k.Blocks*perBlock > registers:
		return fmt.Errorf("%s: %d registers: %d blocks of %d threads do not fit", k.Name, used, k.Blocks, k.Threads)
	}
	return nil
}

// table holds every registered kernel.
var table []Kernel

// registerKernels adds entry points to the list that All returns. Call it from init.
func registerKernels(list []Kernel) { table = append(table, list...) }

// All returns the kernels of all PTX modules.
func All() []Kernel { return slices.Clone(table) }

// kernelsOf describes the entry points name_f32 and name_bf16 of a PTX module.
func kernelsOf[A any](module, name string, threads, blocks int) []Kernel {
	k := Kernel{Module: module, Args: reflect.TypeFor[A](), Threads: threads, Blocks: blocks}
	f32, bf16 := k, k
	f32.Name, bf16.Name = name+"_f32", name+"_bf16"
	return []Kernel{f32, bf16}
}

//go:embed generated/*.ptx
var compiled embed.FS

// Modules returns the sorted names of the PTX modules, one per .cu file.
func Modules() []string {
	entries, err := compiled.ReadDir("generated")
	if err != nil {
		panic(fmt.Sprintf("kernels: %v", err)) // unreachable: the directory is embedded in the binary
	}
	var names []string
	for _, e := range entries {
		names = append(names, strings.TrimSuffix(e.Name(), ".ptx"))
	}
	return names
}

// PTX returns a module's PTX text. It panics if the module does not exist.
func PTX(module string) string {
	text, err := compiled.ReadFile("generated/" + module + ".ptx")
	if err != nil {
		panic(fmt.Sprintf("kernels: %v", err))
	}
	return string(text)
}
