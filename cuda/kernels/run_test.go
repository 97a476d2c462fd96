package kernels

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"unsafe"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// interpreted returns the named kernel, parsed for the PTX interpreter. Each module is parsed only once.
func interpreted(name string) (*ptx.Kernel, error) {
	i := slices.IndexFunc(All(), func(k Kernel) bool { return k.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("no kernel is called %s", name)
	}
	module := All()[i].Module
	read, _ := modules.LoadOrStore(module, sync.OnceValues(func() (*ptx.Module, error) {
		return ptx.Parse(module+".ptx", PTX(module))
	}))
	m, err := read.(func() (*ptx.Module, error))()
	if err != nil {
		return nil, err
	}
	return m.Kernels[name], nil
}

var modules sync.Map // name → func() (*ptx.Module, error)

// A schedule sets the interpreter's warp order, and whether asynchronous copies complete eagerly.
type schedule struct {
	order ptx.Order
	eager bool
	races bool // detect data races: conflicting accesses with no barrier between them
}

// schedules lists the interpreter schedules under which a kernel must produce identical bytes.
var schedules = []schedule{{ptx.Forward, false, false}, {ptx.Reverse, true, false}, {ptx.Random, false, true}, {ptx.Random, true, false}}

// run executes op's launches on the PTX interpreter, in op's own memory. Write-only operands start uninitialized, and
// must be written in full.
func run(op device.Op, s schedule, seed uint64) error {
	how := ptx.Launch{Order: s.order, Eager: s.eager, Races: s.races, Seed: seed, Limit: 1 << 22}
	if err := execute(op, how, interpreted); err != nil {
		return fmt.Errorf("%v, eager %v, seed %d: %w", s.order, s.eager, seed, err)
	}
	return nil
}

// execute runs op's launches like run, but looks kernels up with find, which may substitute a mutant.
func execute(op device.Op, how ptx.Launch, find func(name string) (*ptx.Kernel, error)) error {
	launches, err := Lower(op)
	if err != nil {
		return err
	}
	memory, outputs := regionsOf(op)
	multiply := integerGEMMs(op, memory)
	for _, l := range launches {
		if err := multiply(l); err != nil {
			return err
		}
		k, err := find(l.Kernel)
		if err != nil {
			return err
		}
		how.Grid = l.Grid
		how.Block = l.Block
		how.Shared = int(l.Shared)
		how.Args = l.Args
		if err := k.Run(how, memory); err != nil {
			return err
		}
		how.Seed++
	}
	for _, r := range outputs {
		for i := range r.Bytes {
			if r.Written[i/64]>>(i%64)&1 == 0 {
				return fmt.Errorf("byte %d of %s is never written", i, r.Name)
			}
		}
	}
	return nil
}

// regionsOf maps op's operands to interpreter memory regions, and lists the outputs that must be written in full.
func regionsOf(op device.Op) (memory ptx.Regions, outputs []*ptx.Region) {
	access, scratch := map[device.Addr]device.Access{}, map[device.Addr]bool{}
	for _, o := range device.Operands(op) {
		access[o.T.Addr] |= o.Access
		scratch[o.T.Addr] = o.Scratch
	}
	for _, o := range device.Operands(op) {
		if access[o.T.Addr] == 0 {
			continue // an operand at the same address is already mapped
		}
		// A misaligned operand starts inside its allocation, so map it from the allocation's 256-byte boundary.
		from := o.T.Addr &^ 255
		before := int(o.T.Addr - from)
		first := device.Tensor{Addr: from}
		r := &ptx.Region{
			Base: uint64(from), Name: device.Name(op) + "." + o.Name,
			Bytes: unsafe.Slice((*byte)(first.Pointer()), before+int(o.T.Bytes())),
		}
		if access[o.T.Addr]&device.Read == 0 {
			r.Written = ptx.NewWritten(len(r.Bytes))
			r.MarkWritten(0, before)
			if !scratch[o.T.Addr] {
				outputs = append(outputs, r)
			}
		}
		access[o.T.Addr] = 0
		memory = append(memory, r)
	}
	return memory, outputs
}

// verify runs a copy of op under each schedule. The first result must match the reference within the error bounds, and
// the others must be bit-identical to the first.
func verify(memory optest.Memory, rng *rand.Rand, op device.Op, schedules ...schedule) error {
	return verifyCopies(memory, rng, op, memory.Clone, schedules...)
}

// verifyCopies is verify with a custom copy function, which may for example misalign the operands.
func verifyCopies(memory optest.Memory, rng *rand.Rand, op device.Op, copyOf func(device.Op) device.Op, schedules ...schedule) error {
	if recorder != nil {
		recorder(copyOf(op), nil)
		return nil
	} else if !isSelected(op) {
		return nil
	}
	bounds, want := memory.Bounds(op), memory.Clone(op)
	want.Reference()
	var first device.Op
	for _, s := range schedules {
		got := copyOf(op)
		if err := run(got, s, rng.Uint64()); err != nil {
			return err
		}
		if first == nil {
			first = got
			if err := optest.Compare(got, want, bounds); err != nil {
				return err
			}
		} else if err := optest.Compare(got, first, nil); err != nil {
			return fmt.Errorf("%v, eager %v, differs from %v: %w", s.order, s.eager, schedules[0].order, err)
		}
	}
	return nil
}

// verifyWithCheck runs op with race detection, and passes the result to check, which must not use the reference.
func verifyWithCheck(rng *rand.Rand, op device.Op, check func(got, want device.Op) error) error {
	if recorder != nil {
		recorder(op, check)
		return nil
	} else if !isSelected(op) {
		return nil
	}
	if err := run(op, schedules[2], rng.Uint64()); err != nil {
		return err
	}
	return check(op, nil)
}

// verifyTraps returns an error unless one of op's kernels traps.
func verifyTraps(op device.Op) error {
	if recorder != nil {
		recorder(op, trap)
		return nil
	}
	return trapped(run(op, schedules[0], 0))
}

// trapped returns an error unless err reports that a kernel executed a trap instruction.
func trapped(err error) error {
	var fault *ptx.Fault
	if !errors.As(err, &fault) || fault.Kind != ptx.Undefined || !strings.Contains(fault.Text, "trap") {
		return fmt.Errorf("%v, want a trap", err)
	}
	return nil
}

// If recorder is set, the verify helpers pass it each operation and its result check instead of running it. A nil check
// means optest.Compare, and `trap` means that the operation must trap.
var recorder func(op device.Op, check func(got, want device.Op) error)

func trap(_, _ device.Op) error { return errors.New("the kernel did not trap") }

// misaligned returns a copy of op whose operands start one element past a 16-byte boundary.
func misaligned(memory optest.Memory, op device.Op) device.Op {
	c, copies := device.Clone(op), map[device.Addr]device.Addr{}
	for _, o := range device.Operands(c) {
		to, ok := copies[o.T.Addr]
		if !ok {
			t := memory.Blank(o.T.Type, int(o.T.Len)+1).Slice(1, o.T.Len)
			copy(optest.Bytes(t), optest.Bytes(*o.T))
			to = t.Addr
			copies[o.T.Addr] = to
		}
		o.T.Addr = to
	}
	return c
}

func TestKernelsMatchReference(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		for _, c := range optest.Cases(t, rng, typ) {
			if unsupported(c.Op) {
				continue
			}
			if err := verify(memory, rng, c.Op, schedules...); err != nil {
				t.Errorf("%s: %v", c.Name, err)
			}
		}
	}
}

func TestKernelsAcceptMisalignedOperands(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		for _, c := range optest.Cases(t, rng, typ) {
			if unsupported(c.Op) || opcheck.NeedsAlignment(c.Op) {
				continue
			}
			shift := func(op device.Op) device.Op { return misaligned(memory, op) }
			if err := verifyCopies(memory, rng, c.Op, shift, schedules[0]); err != nil {
				t.Errorf("%s: %v", c.Name, err)
			}
		}
	}
}

// poisons are the non-finite test values. The second is an all-ones NaN, which a rounding carry would turn into zero.
var poisons = []float64{math.NaN(), math.Float64frombits(math.MaxUint64), math.Inf(1), math.Inf(-1)}

func TestKernelsPropagateNaNAndInfinity(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		for _, c := range optest.Cases(t, rng, typ) {
			if unsupported(c.Op) {
				continue
			}
			for i, o := range device.Operands(c.Op) {
				if o.Access&device.Read == 0 || !o.T.Type.Float() {
					continue
				}
				poison := poisons[rng.IntN(len(poisons))]
				poisoned := memory.Clone(c.Op)
				optest.Set(*device.Operands(poisoned)[i].T, rng.IntN(int(o.T.Len)), poison)
				if recorder != nil {
					recorder(poisoned, optest.KeepsPoison)
					continue
				} else if !isSelected(poisoned) {
					continue
				}
				want := memory.Clone(poisoned)
				want.Reference()
				if err := run(poisoned, schedules[0], 0); err != nil {
					t.Errorf("%s: %v", c.Name, err)
				} else if err := optest.KeepsPoison(poisoned, want); err != nil {
					t.Errorf("%s: %v in %s: %v", c.Name, poison, o.Name, err)
				}
			}
		}
	}
}
