package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
)

// compileKernels has the driver JIT-compile all kernels and reports their register and shared memory use.
func compileKernels(_ context.Context, c *check) (err error) {
	began := time.Now()
	d, err := c.open(cuda.Options{})
	if err != nil {
		return err
	}
	took := time.Since(began).Seconds()
	defer func() { err = errors.Join(err, d.Close()) }()
	list := cuda.CompiledKernels(d)
	if len(list) == 0 {
		return notRun("device %s does not report kernel attributes", d.Info().Name)
	}
	resourceTable(c, list).Note += fmt.Sprintf(" Opening the GPU took %.1f seconds, including JIT compilation unless the kernels were cached.", took)
	return nil
}

// resourceTable adds a table of each kernel's resource use. A kernel that exceeds its register or spill budget under
// this driver's compiler is still correct, though possibly slow, so it is flagged but does not fail the part.
func resourceTable(c *check, list []cuda.Compiled) *Table {
	t := c.table("Kernel resource use after JIT compilation", Column{"kernel", Text}, Column{"threads per block", Count}, Column{"target blocks per SM", Count},
		Column{"registers per thread", Count}, Column{"spilled", Byte}, Column{"shared memory per block", Byte}, Column{"over budget", Text})
	t.Note = "Register use limits occupancy: the number of resident blocks per streaming multiprocessor (SM)."
	for _, k := range list {
		overBudget := ""
		if err := k.Kernel.Fits(k.Registers, k.Spilled); err != nil {
			overBudget = err.Error()
		}
		t.add(k.Kernel.Name, float64(k.Kernel.Threads), float64(k.Kernel.Blocks),
			float64(k.Registers), float64(k.Spilled), float64(k.Shared), overBudget)
	}
	return t
}
