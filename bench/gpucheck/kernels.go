package gpucheck

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
	"github.com/gofsdp/gofsdp/internal/kernel/kernelchoice"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
)

// CaseResult is the result of one random operation.
type CaseResult struct {
	Operation string `json:"operation"`
	Type      string `json:"type"`
	Case      string `json:"case"`              // the operation's sizes and options
	Refused   string `json:"refused,omitempty"` // why there is no kernel, such as an unusual head size
	Wrong     string `json:"wrong,omitempty"`
}

// maxRounds far exceeds the rounds that it takes to draw a supported case of every operation.
const maxRounds = 1000

// compareResults is a variable so that a test can corrupt a result by one ulp beyond its bound.
var compareResults = opcheck.Compare

// kernels compares random GPU operations with their Go references. It runs one round of all operations, repeats for the
// duration c.Kernels, and then retries only those without a supported case. It stops after a round with a failure.
func kernels(ctx context.Context, c *check) (err error) {
	g, err := c.onGPU(cuda.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, g.Close()) }()
	var results []CaseResult
	rng, began := rand.New(rand.NewPCG(1, 0)), time.Now()
	types, covered := []device.DType{device.F32, device.BF16}, map[[2]string]bool{}
	done := func() bool {
		return slices.ContainsFunc(results, func(r CaseResult) bool { return r.Wrong != "" }) ||
			len(covered) == len(types)*len(device.Ops()) && time.Since(began) >= c.Kernels
	}
	for round := 0; round < maxRounds && !done(); round++ {
		for _, typ := range types {
			memory := opcheck.NewMemory(rng)
			cases, err := memory.Cases(typ)
			for _, x := range cases {
				r := CaseResult{Operation: device.Name(x.Op), Type: typ.String(), Case: x.Name}
				key := [2]string{r.Operation, r.Type}
				if ctx.Err() != nil || round > 0 && covered[key] && time.Since(began) >= c.Kernels {
					continue
				}
				err := g.compareOp(rng, x.Op)
				notRun := errors.As(err, &notRunError{})
				if !notRun {
					covered[key] = true
				}
				if notRun || errors.As(err, new(*int8gemm.NoAlgorithmError)) {
					r.Refused = err.Error()
				} else if err != nil {
					r.Wrong = err.Error()
				}
				results = append(results, r)
			}
			if err := errors.Join(err, memory.Free(), ctx.Err()); err != nil {
				return err
			}
		}
	}
	c.reportCases(results)
	return nil
}

// compareOp compares op's result on the GPU with its Go reference. It returns a notRunError if op has no kernel.
func (g *gpu) compareOp(rng *rand.Rand, op device.Op) (err error) {
	memory := opcheck.NewMemory(rng)
	defer func() { err = errors.Join(err, memory.Free(), g.Release()) }()
	want, got := memory.Clone(op), memory.Clone(op)
	bounds := memory.Bounds(want)
	want.Reference()

	// Aliased operands share one tensor on the GPU.
	type operand struct{ host, staged, local device.Tensor }
	var operands []operand
	onGPU := device.Clone(got)
	for _, o := range device.Operands(onGPU) {
		i := slices.IndexFunc(operands, func(x operand) bool { return x.host.Addr == o.T.Addr })
		if i < 0 {
			host, offset := *o.T, misalignment(op, rng)
			var local device.Tensor
			if local, err = g.Local(host.Type, int(offset+host.Len)); err != nil {
				return err
			}
			var b device.Buffer
			if b, err = g.Alloc(max(1, host.Bytes()), device.Pinned); err != nil {
				return err
			}
			defer func() { err = errors.Join(err, g.Free(b)) }()
			copy(b.Host, opcheck.Bytes(host))
			i = len(operands)
			operands = append(operands, operand{host, b.In(host.Type, 0, host.Len), local.Slice(offset, host.Len)})
		}
		o.T.Addr = operands[i].local.Addr
	}
	for _, x := range operands {
		g.Stream.Launch(&device.Copy{Src: x.staged, Dst: x.local, N: int(x.host.Len)})
	}
	g.Stream.Launch(onGPU)
	for _, x := range operands {
		g.Stream.Launch(&device.Copy{Src: x.local, Dst: x.staged, N: int(x.host.Len)})
	}
	if err := g.Stream.Sync(); err != nil && cuda.Runs(onGPU) != nil {
		return notRun("%v", err)
	} else if err != nil {
		return err
	}
	for _, x := range operands {
		copy(opcheck.Bytes(x.host), opcheck.Bytes(x.staged))
	}
	return compareResults(got, want, bounds)
}

// misalignment returns an operand's offset in its buffer, in elements. Some kernels need
// aligned operands. So may cuBLAS, whose fault would leave the GPU unusable for the later cases.
func misalignment(op device.Op, rng *rand.Rand) int64 {
	if opcheck.NeedsAlignment(op) || strings.HasPrefix(device.Name(op), "MatMul") {
		return 0
	}
	if o, ok := op.(*device.GroupedMatMul); ok && kernelchoice.AlignedNF4(o) { // misaligned operands would select another kernel
		return 0
	}
	return int64(rng.IntN(2))
}

// reportCases tabulates results by operation and type. It fails the part on a wrong result or an untested combination.
func (c *check) reportCases(results []CaseResult) {
	type counts struct{ right, wrong, unsupported float64 }
	by := map[string]map[string]*counts{}
	var types []string
	for _, r := range results {
		if by[r.Operation] == nil {
			by[r.Operation] = map[string]*counts{}
		}
		n := by[r.Operation][r.Type]
		if n == nil {
			n = &counts{}
			by[r.Operation][r.Type] = n
		}
		if !slices.Contains(types, r.Type) {
			types = append(types, r.Type)
		}
		switch {
		case r.Refused != "":
			n.unsupported++
		case r.Wrong != "":
			n.wrong++
			c.fail("%s %s: %s (%s)", r.Operation, r.Type, r.Wrong, r.Case)
		default:
			n.right++
		}
	}
	t := c.table("Random operations against their Go reference", Column{"operation", Text}, Column{"type", Text}, Column{"within tolerance", Count}, Column{"wrong", Count}, Column{"unsupported", Count})
	t.Note = "Unsupported cases, such as unusual head sizes, have no kernel and are rejected with an error. For MatMulInt8, cuBLASLt has no algorithm for them."
	for _, name := range slices.Sorted(maps.Keys(by)) {
		for _, typ := range types {
			n := by[name][typ]
			if n == nil {
				n = &counts{}
			}
			t.add(name, typ, n.right, n.wrong, n.unsupported)
			if n.right == 0 && n.wrong == 0 && name != "MatMulInt8" { // only an int8 base needs it, and checks for it
				c.fail("no case of %s in %s ran: all were unsupported, or none was generated", name, typ)
			}
		}
	}
}
