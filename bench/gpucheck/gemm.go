package gpucheck

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
	"github.com/gofsdp/gofsdp/model"
)

// samples is the number of output elements of each GEMM that are recomputed on the host.
const samples = 64

// loraRank is the rank of the adapter whose GEMMs are measured.
const loraRank = 16

// maxJoined is the most adapters that share a GEMM: those of DeltaNet's input projections.
const maxJoined = 4

// epilogueReporter is a device that counts the GEMM shapes with a fused bias and those with a separate bias kernel.
type epilogueReporter interface {
	Epilogues() (fused, separate int, err error)
}

// gemm checks and times the models' GEMMs, and measures the cost of adding a bias.
func gemm(ctx context.Context, c *check) (err error) {
	g, err := c.onGPU(cuda.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, g.Close()) }()
	l, err := g.roofline(c.Sizes)
	if err != nil {
		return err
	}
	l.add(c)
	sampled, err := g.Pinned(device.F32, samples)
	if err != nil {
		return err
	}
	for _, m := range c.Models {
		gemms, err := m.gemms(c)
		if err != nil {
			return err
		}
		t := c.table("GEMMs of "+m.Model, Column{"GEMM", Text}, Column{"type", Text}, Column{"max error / bound", Share},
			Column{"time", Second}, Column{"speed", FLOPS}, Column{"fraction of peak GEMM", Share}, Column{"time / roofline", Times})
		t.Note = fmt.Sprintf("The error bound assumes f32 accumulation, with tensor-core rounding for bf16 inputs; TF32 would far exceed it. %d elements of each GEMM are recomputed in float64. "+
			"Sizes of %d to %d belong to LoRA, and single rows to generation. gofsdp plan assumes that LoRA's GEMMs take twice the roofline's time, and that the others reach it.",
			samples, loraRank, maxJoined*loraRank)
		var biases [][]any
		for _, o := range gemms {
			if err := ctx.Err(); err != nil {
				return err
			}
			for _, typ := range []device.DType{device.F32, device.BF16} {
				worst, seconds, err := g.runGEMM(c, o, typ, sampled)
				if err != nil {
					return errors.Join(err, g.Release())
				}
				speed, peak := float64(o.Cost().FLOPs)/seconds, l.f32
				if typ == device.BF16 {
					peak = l.bf16
				}
				least, _ := l.minSeconds(typ, gemmCost(o, typ))
				t.add(shapeText(o), typ.String(), worst, seconds, speed, speed/peak, seconds/least)
				if worst > 1 || worst != worst {
					c.fail("%s in %s: the error against float64 is %.3g times the rounding bound", shapeText(o), typ, worst)
				}
				if o.Bias.Absent() {
					continue
				}
				noBias := *o
				noBias.Bias = device.Tensor{}
				_, without, err := g.runGEMM(c, &noBias, typ, sampled)
				if err != nil {
					return errors.Join(err, g.Release())
				}
				biases = append(biases, []any{shapeText(o), typ.String(), seconds, without, seconds / without})
			}
		}
		if len(biases) > 0 {
			t := c.table("GEMMs with bias of "+m.Model, Column{"GEMM", Text}, Column{"type", Text},
				Column{"time", Second}, Column{"without the bias", Second}, Column{"ratio", Times})
			if t.Note, err = g.epilogues(); err != nil {
				return err
			}
			for _, row := range biases {
				t.add(row...)
			}
		}
	}
	return nil
}

// epilogues returns a table note on how many of the GEMM shapes run so far had their bias fused by cuBLASLt.
func (g *gpu) epilogues() (string, error) {
	d, ok := g.Device.(epilogueReporter)
	if !ok {
		return "", nil
	}
	fused, separate, err := d.Epilogues()
	return fmt.Sprintf("cuBLASLt fused the bias for %d combinations of shape and type so far. For %d it had no algorithm, and a separate kernel applies the bias.", fused, separate), err
}

// gemms returns one GEMM per distinct shape in the model's training step, in a step of LoRA, and in generating one
// token. The last two are skinny, so cuBLAS uses other kernels for them. The tensors are not allocated.
func (s Shape) gemms(c *check) (list []*device.MatMul, err error) {
	full, err := s.reducedPlan(c)
	if err != nil {
		return nil, err
	}
	o := full.Options
	o.GPU = true // joins the adapters that share an input
	o.Adapter, o.Decoding = peft.NewSpec(o.Model, loraRank, 2*loraRank, nil), fsdp.Decoding{Seqs: 1, CacheLen: s.Length, Prefill: 1}
	lora, err := fsdp.NewPlan(o)
	if err != nil {
		return nil, err
	}
	seen := map[string]bool{}
	for _, prog := range slices.Concat(full.Programs(), lora.Programs()) {
		for _, step := range prog.Steps {
			if o, ok := step.Op.(*device.MatMul); ok && !seen[shapeText(o)] {
				seen[shapeText(o)] = true
				list = append(list, o)
			}
		}
	}
	return list, nil
}

// reducedPlan plans training on the first GPU with fewer layers but otherwise unchanged shapes. It uses the batch size
// that fits the full model on that GPU, or the smallest one if none fits.
func (s Shape) reducedPlan(c *check) (*fsdp.Plan, error) {
	src, err := model.Resolve(s.Model)
	if err != nil {
		return nil, err
	}
	sequences, _, err := s.fit(c.first().Memory)
	if errors.As(err, &notRunError{}) {
		sequences, err = s.Sequences[len(s.Sequences)-1], nil
	}
	if err != nil {
		return nil, err
	}
	config := src.Config
	config.Layers = min(config.Layers, max(c.Layers, distinctLayers(config)))
	return fsdp.NewPlan(s.options(config, sequences))
}

// distinctLayers returns how many of a model's first layers include every shape of block.
func distinctLayers(config model.Config) (n int) {
	seen := map[string]bool{}
	for layer, unit := range config.Units()[1 : 1+config.Layers] {
		shapes := ""
		for _, p := range unit.Params {
			shapes += fmt.Sprint(p.Shape)
		}
		if !seen[shapes] {
			seen[shapes], n = true, layer+1
		}
	}
	return n
}

// shapeText describes a GEMM, such as "1024 × 896 × 4864, B transposed".
func shapeText(o *device.MatMul) string {
	text := fmt.Sprintf("%d × %d × %d", o.M, o.N, o.K)
	switch {
	case o.TransA:
		text += ", A transposed"
	case o.TransB:
		text += ", B transposed"
	}
	if !o.Bias.Absent() {
		text += ", bias"
	}
	if o.Accumulate {
		text += ", accumulating"
	}
	return text
}

// resultType returns the type of C when a GEMM has inputs of type typ. Gradients are f32 even with bf16 inputs.
func resultType(shape *device.MatMul, typ device.DType) device.DType {
	if shape.C.Type == device.F32 {
		return device.F32
	}
	return typ
}

// gemmCost returns the work of a GEMM with inputs of type typ, as the planner counts it.
func gemmCost(shape *device.MatMul, typ device.DType) device.Cost {
	o := *shape
	o.A.Type = typ
	o.B.Type = typ
	o.C.Type = resultType(shape, typ)
	cost := o.Cost()
	if o.Accumulate {
		cost.Bytes += o.C.Bytes() // read as well as written
	}
	return cost
}

// runGEMM runs a GEMM on random inputs of type typ. It returns the largest error among the sampled output elements, as
// a fraction of the error bound, and the time of one launch.
func (g *gpu) runGEMM(c *check, shape *device.MatMul, typ device.DType, sampled device.Tensor) (worst, seconds float64, err error) {
	defer func() { err = errors.Join(err, g.Release()) }()
	o := *shape
	for _, x := range []struct {
		t   *device.Tensor
		typ device.DType
	}{{&o.A, typ}, {&o.B, typ}, {&o.Bias, typ}, {&o.C, resultType(shape, typ)}} {
		if x.t.Absent() {
			continue
		}
		if *x.t, err = g.Local(x.typ, int(x.t.Len)); err != nil {
			return 0, 0, err
		}
		if err := g.Random(*x.t); err != nil {
			return 0, 0, err
		}
	}
	g.Stream.Launch(&o)
	if worst, err = g.compare(&o, sampled); err != nil {
		return 0, 0, err
	}
	seconds, err = g.Seconds(&o, c.Reading/4)
	return worst, seconds, err
}

// compare recomputes sampled output elements of a GEMM in float64 and returns the largest ratio of error to bound.
func (g *gpu) compare(o *device.MatMul, sampled device.Tensor) (worst float64, err error) {
	rng := rand.New(rand.NewPCG(3, uint64(o.M)))
	var indices [samples]int
	one := sampled
	one.Type = o.C.Type // reuses the f32 buffer; no output type is wider
	size := one.Type.Size()
	for i := range indices {
		indices[i] = rng.IntN(o.M * o.N)
		to := one
		to.Addr = one.Addr + device.Addr(int64(i)*size)
		to.Off = one.Off + int64(i)*size
		to.Len = 1
		g.Stream.Launch(&device.Copy{Src: o.C.Slice(int64(indices[i]), 1), Dst: to, N: 1})
	}
	if err := g.Stream.Sync(); err != nil {
		return 0, err
	}
	for i, index := range indices {
		m, n := index/o.N, index%o.N
		var sum float64
		switch {
		case o.Accumulate:
			sum = randomAt(index)
		case !o.Bias.Absent():
			sum = randomAt(n)
		}
		for k := range o.K {
			a, b := m*o.K+k, k*o.N+n
			if o.TransA {
				a = k*o.M + m
			}
			if o.TransB {
				b = n*o.K + k
			}
			sum += randomAt(a) * randomAt(b)
		}
		if off := math.Abs(opcheck.At(one, i)-sum) / errorBound(o, sum); !(off <= worst) {
			worst = off
		}
	}
	return worst, nil
}

// errorBound returns the largest rounding error of an output element whose exact value is sum. A
// sum of K products of unit-variance inputs has standard deviation √K, and f32 accumulation adds a relative error of up
// to about √(K/2)·2⁻²⁴. The bound is eight times that (derived in internal/kernel/opcheck), plus half an ulp of the output
// type. Tensor cores add 16 bf16 products at a time and truncate towards zero, which adds up to K/16·2⁻²³·√K.
func errorBound(o *device.MatMul, sum float64) float64 {
	k := float64(o.K)
	// A and B hold the same sequence, so some elements are sums of squares, which grow as K and round accordingly.
	deviation := math.Sqrt(k + 2)
	magnitude := max(deviation, math.Abs(sum)-4*deviation)
	bound := 8 * math.Sqrt(k+8) * 0x1p-24 * magnitude
	if o.A.Type == device.BF16 {
		bound += k / 16 * 0x1p-23 * magnitude
	}
	return bound + math.Abs(sum)*map[device.DType]float64{device.F32: 0x1p-21, device.BF16: 0x1p-7}[o.C.Type]
}

// randomAt returns element i of a tensor filled by bench.GPU.Random.
func randomAt(i int) float64 { return bench.At(i) }
