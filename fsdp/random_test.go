package fsdp

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

var seed = flag.Uint64("seed", 1, "of the random plans")

// anyOptions returns options with random model and batch shapes, including dimensions of size one.
func anyOptions(r *rand.Rand) Options {
	kv, size := 1+r.IntN(3), 2*(1+r.IntN(12))
	cfg := model.Config{
		Family: "qwen3", Vocab: 2 + r.IntN(70), Hidden: 4 + r.IntN(40),
		Layers: 1 + r.IntN(3), Heads: kv * (1 + r.IntN(3)), KVHeads: kv, HeadSize: size,
		MLP: 1 + r.IntN(50), MaxPositions: 64, NormEps: 1e-6, RopeTheta: 10000, InitStd: 0.2,
		QKVBias: r.IntN(2) == 0, QKNorm: r.IntN(2) == 0, Tied: r.IntN(2) == 0,
	}
	return Options{
		Model: cfg, Type: []device.DType{device.F32, device.BF16}[r.IntN(2)], Train: true, Eval: r.IntN(2) == 0,
		Seqs: 1 + r.IntN(3), SeqLen: 1 + r.IntN(40), HeadRows: r.IntN(50),
		Recompute: []Recompute{"", RecomputeNone, RecomputeSelective, RecomputeBlock}[r.IntN(4)], Optimizer: adamw,
		Decoding: Decoding{Seqs: 1 + r.IntN(3), CacheLen: 1 + r.IntN(20), Prefill: 1 + r.IntN(24)}, MicroBatches: r.IntN(3),
	}
}

// Random plans pass verification, and the CPU kernels match the Go reference in losses, gradients
// and the logits after prompts of any length. No optimizer step is taken: AdamW's first step
// follows the gradient's sign, which rounding decides when the gradient is almost zero.
func TestRandomPlansMatchReferenceDevice(t *testing.T) {
	testtier.Long(t)
	best, err := cpu.New(cpu.Options{Threads: 2})
	if err != nil {
		t.Fatal(err)
	}
	reference := testdevice.NewReference()
	t.Cleanup(func() { best.Close(); reference.Close() })
	for i := range uint64(30) {
		s := *seed + i
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			testtier.EveryNth(t, int(i), 2)
			o := anyOptions(rand.New(rand.NewPCG(s, 0)))
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("%+v; run it again: go test ./fsdp -run RandomPlansMatch -args -seed %d", o, s)
				}
			})
			run := func(dev device.Device, typ device.DType) (loss float64, grads, logits []float32) {
				o := o
				o.Type = typ
				e := engine(t, o, dev)
				initialise(t, e, s)
				r := rand.New(rand.NewPCG(s, 2))
				if err := e.MicroBatch(packed(r, o.Seqs, o.SeqLen, o.Model.Vocab), 0.25, true); err != nil {
					t.Fatal(err)
				}
				loss = total(e.Losses())
				for _, p := range o.Model.Params() {
					grads = append(grads, e.grad(p.Name)...)
				}
				next := make([][]int32, o.Decoding.Seqs)
				for q := range next {
					next[q] = make([]int32, r.IntN(o.Decoding.CacheLen+1))
					for i := range next[q] {
						next[q][i] = int32(r.IntN(o.Model.Vocab))
					}
				}
				logits, err := e.Extend(next)
				if err != nil {
					t.Fatal(err)
				}
				return loss, grads, logits
			}
			got, grads, gotLogits := run(best, o.Type)
			want, wantGrads, wantLogits := run(reference, o.Type)
			exact := want
			exactGrads := wantGrads
			exactLogits := wantLogits
			base := 1e-3
			if o.Type == device.BF16 {
				base = 2e-2
				exact, exactGrads, exactLogits = run(reference, device.F32)
			}
			// Scale the tolerance by the reference's own bf16 rounding error. That error is large when
			// RMSNorm over a head of size two divides by almost zero.
			near := func(what string, off, rounding float64) {
				if limit := base + 3*rounding; !(off <= limit) {
					t.Errorf("%s are off by %.2g, and %.2g is allowed", what, off, limit)
				}
			}
			near("losses", math.Abs(got-want)/(math.Abs(want)+1e-3), math.Abs(exact-want)/(math.Abs(want)+1e-3))
			near("logits", relative(gotLogits, wantLogits, 1e-3), relative(exactLogits, wantLogits, 1e-3))
			near("gradients", relative(grads, wantGrads, 1e-3), relative(exactGrads, wantGrads, 1e-3))
		})
	}
}
