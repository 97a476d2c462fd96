package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
)

// compiles lets the driver compile all kernels, and tells what it has made of them.
func compiles(_ context.Context, c *check) (err error) {
	began := time.Now()
	d, err := c.open(cuda.Options{})
	if err != nil {
		return err
	}
	took := time.Since(began).Seconds()
	defer func() { err = errors.Join(err, d.Close()) }()
	made := cuda.CompiledKernels(d)
	if len(made) == 0 {
		return lacks("device %s does not report kernel attributes", d.Info().Name)
	}
	compiled(c, made).Note += fmt.Sprintf(" Opening the GPU took %.1f seconds, including JIT compilation unless the kernels were cached.", took)
	return nil
}

// compiled lists kernels. One of which another compiler has made something larger than is wanted, with more
// registers or with spilled ones, is right and may be slow: that fails nothing.
func compiled(c *check, list []cuda.Compiled) *Table {
	t := c.table("Kernel resource use after JIT compilation", Column{"kernel", Text}, Column{"threads per block", Count}, Column{"target blocks per SM", Count},
		Column{"registers per thread", Count}, Column{"spilled", Byte}, Column{"shared memory per block", Byte}, Column{"over budget", Text})
	t.Note = "Register use limits occupancy: the number of resident blocks per streaming multiprocessor (SM)."
	for _, k := range list {
		wrong := ""
		if err := k.Kernel.Fits(k.Registers, k.Spilled); err != nil {
			wrong = err.Error()
		}
		t.add(k.Kernel.Name, float64(k.Kernel.Threads), float64(k.Kernel.Blocks), float64(k.Registers), float64(k.Spilled), float64(k.Shared), wrong)
	}
	return t
}
