//go:build cu && cgo && linux && amd64

package witness

import (
	"encoding/binary"
	"fmt"
	"unsafe"

	"gorgonia.org/cu"

	"github.com/gofsdp/gofsdp/cuda/kernels"
	"github.com/gofsdp/gofsdp/device"
)

// Device is a GPU accessed through gorgonia.org/cu. Only the goroutine that created it may use it, because
// the GPU's primary context, which package cuda also uses, is current on that goroutine's thread.
type Device struct {
	ordinal   cu.Device
	context   cu.CUContext
	modules   []cu.Module
	functions map[string]cu.Function

	// Started counts the launches of each kernel.
	Started map[string]int
}

// defaultSharedLimit is the dynamic shared memory that a kernel may use without opting in.
const defaultSharedLimit = 48 << 10

// New makes the GPU's primary context current on this thread and loads our kernels into it.
func New(ordinal int) (*Device, error) {
	d := &Device{functions: map[string]cu.Function{}, Started: map[string]int{}}
	var err error
	if d.ordinal, err = cu.GetDevice(ordinal); err != nil {
		return nil, fmt.Errorf("witness: device %d: %w", ordinal, err)
	}
	if d.context, err = d.ordinal.RetainPrimaryCtx(); err != nil {
		return nil, fmt.Errorf("witness: device %d: its primary context: %w", ordinal, err)
	}
	if err := d.context.Lock(); err != nil {
		return nil, fmt.Errorf("witness: device %d: making its context current: %w", ordinal, err)
	}
	modules := map[string]cu.Module{}
	for _, name := range kernels.Modules() {
		m, err := cu.LoadData(kernels.PTX(name))
		if err != nil {
			return nil, fmt.Errorf("witness: module %s: %w", name, err)
		}
		modules[name] = m
		d.modules = append(d.modules, m)
	}
	for _, k := range kernels.All() {
		if d.functions[k.Name], err = modules[k.Module].Function(k.Name); err != nil {
			return nil, fmt.Errorf("witness: kernel %s: %w", k.Name, err)
		}
		if k.Shared > defaultSharedLimit {
			if err := optInSharedMemory(d.functions[k.Name], k.Shared); err != nil {
				return nil, err
			}
		}
	}
	return d, nil
}

// Close unloads the modules and releases the context.
func (d *Device) Close() error {
	for _, m := range d.modules {
		if err := m.Unload(); err != nil {
			return err
		}
	}
	if err := cu.SetCurrentContext(cu.CUContext{}); err != nil {
		return err
	}
	return d.ordinal.ReleasePrimaryCtx()
}

// Launch launches a kernel. The binding copies eight bytes per argument into consecutive C memory and
// passes their addresses to the driver. Our kernels take one struct whose size is a multiple of eight, so
// it is passed as its 8-byte words: the driver reads the entire struct from the first word's address.
func (d *Device) Launch(l kernels.Launch, s cu.Stream) error {
	words := make([]uint64, len(l.Args)/8)
	if len(words)*8 != len(l.Args) || len(words) == 0 {
		return fmt.Errorf("witness: the argument of %s has %d bytes, which is no number of words", l.Kernel, len(l.Args))
	}
	arguments := make([]unsafe.Pointer, len(words))
	for i := range words {
		words[i] = binary.NativeEndian.Uint64(l.Args[8*i:])
		arguments[i] = unsafe.Pointer(&words[i])
	}
	err := d.functions[l.Kernel].Launch(
		int(l.Grid[0]), int(l.Grid[1]), int(l.Grid[2]), int(l.Block[0]), int(l.Block[1]), int(l.Block[2]),
		int(l.Shared), s, arguments)
	if err != nil {
		return fmt.Errorf("witness: %s: %w", l.Kernel, err)
	}
	d.Started[l.Kernel]++
	return nil
}

// Run executes an operation whose operands are in host memory. It uploads them, launches the kernels and
// downloads the results.
func (d *Device) Run(op device.Op, s cu.Stream) (err error) {
	if err := op.Check(); err != nil {
		return err
	}
	there := device.Clone(op)
	held := map[device.Addr]cu.DevicePtr{}
	defer func() {
		for _, p := range held {
			if e := cu.MemFree(p); err == nil && e != nil {
				err = fmt.Errorf("witness: freeing memory of %s: %w", device.Name(op), e)
			}
		}
	}()
	each := func(what string, call func(t device.Tensor) error) error {
		for _, o := range device.Operands(op) {
			if err := call(*o.T); err != nil {
				return fmt.Errorf("witness: %s of %s of %s: %w", what, o.Name, device.Name(op), err)
			}
		}
		return nil
	}
	err = each("memory", func(t device.Tensor) (err error) {
		if _, ok := held[t.Addr]; !ok {
			held[t.Addr], err = cu.MemAlloc(max(1, t.Bytes()))
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, o := range device.Operands(there) {
		o.T.Addr = device.Addr(held[o.T.Addr])
	}
	launches, err := kernels.Lower(there)
	if err != nil {
		return err
	}
	err = each("the copy to the device", func(t device.Tensor) error {
		return cu.MemcpyHtoDAsync(held[t.Addr], t.Pointer(), t.Bytes(), s)
	})
	for _, l := range launches {
		if err == nil {
			err = d.Launch(l, s)
		}
	}
	if err == nil {
		err = each("the copy to the host", func(t device.Tensor) error {
			return cu.MemcpyDtoHAsync(t.Pointer(), held[t.Addr], t.Bytes(), s)
		})
	}
	if err == nil {
		err = s.Synchronize()
	}
	return err
}
