//go:build cgo && (amd64 || arm64)

package cpu

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func oneDocument(int) int { return 0 }

// The sequences span several blocks of keys, so that blocks are skipped, trimmed and partly masked.
func TestTreeAttentionAtEveryLevelAndThreadCount(t *testing.T) {
	testtier.Medium(t)
	const seqLen, size = 570, 4
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	ends := func(end func(int) int) func() (_, _ device.Tensor) {
		return func() (_, _ device.Tensor) { return m.Ints(seqLen, oneDocument), m.Ints(seqLen, end) }
	}
	for _, c := range []struct {
		name           string
		heads, kvHeads int
		mask           func() (start, end device.Tensor)
	}{
		{"long prefix", 3, 1, ends(optest.SharedPrefix(seqLen, 170, 27))},
		{"short prefix", 3, 3, ends(optest.SharedPrefix(seqLen, 5, 70))},
		{"documents by End alone", 1, 1, ends(optest.SharedPrefix(seqLen, 0, 130))},
		{"random trees", 2, 1, func() (_, _ device.Tensor) { return m.Trees(1, seqLen) }},
		{"ends that are not nested", 1, 1, ends(func(i int) int { return i + 1 + rng.IntN(seqLen-i)>>rng.IntN(8) })},
	} {
		for _, typ := range []device.DType{device.F32, device.BF16} {
			t.Run(fmt.Sprintf("%s/%v", c.name, typ), func(t *testing.T) {
				forward, back := attention(m, typ, 1, seqLen, c.heads, c.kvHeads, size, oneDocument)
				forward.Start, forward.End = c.mask()
				back.Start, back.End = forward.Start, forward.End
				for _, op := range []device.Op{forward, back} {
					blank := m.Clone(op)
					op.Reference()
					var first device.Op
					for _, isa := range levels() {
						if isa == AVX512BF16 && typ == device.BF16 {
							first = nil // the dot-product kernels round differently
						}
						for _, threads := range []int{1, 2} {
							got := m.Clone(blank)
							if err := pool(t, threads, isa).Run(got); err != nil {
								t.Fatal(err)
							}
							if first == nil {
								first = got
								if err := optest.CompareWithinBounds(m, got, op, blank); err != nil {
									t.Errorf("%v, %d threads: %v", isa, threads, err)
								}
							} else if err := optest.Compare(got, first, nil); err != nil {
								t.Errorf("%v, %d threads: %v", isa, threads, err)
							}
						}
					}
				}
			})
		}
	}
}

func TestEndThatHidesNothingKeepsTheBits(t *testing.T) {
	const seqLen = 300
	m := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, isa := range levels() {
			k := pool(t, 1, isa)
			forward, back := attention(m, typ, 2, seqLen, 2, 1, 16, func(i int) int { return i / 170 * 170 })
			if err := errors.Join(k.Run(forward), k.Run(back)); err != nil {
				t.Fatal(err)
			}
			f, b := m.Clone(forward).(*device.Attention), m.Clone(back).(*device.AttentionBackward)
			f.End = m.Ints(2*seqLen, func(i int) int { return optest.SharedPrefix(seqLen, 0, 170)(i % seqLen) })
			b.End = f.End
			if err := errors.Join(k.Run(f), k.Run(b)); err != nil {
				t.Fatal(err)
			}
			f.End, b.End = device.Tensor{}, device.Tensor{}
			if err := errors.Join(optest.Compare(f, forward, nil), optest.Compare(b, back, nil)); err != nil {
				t.Errorf("%v, %v: %v", isa, typ, err)
			}
		}
	}
}

// A kernel that computed the hidden block and masked it would multiply its NaNs by zero, which is NaN.
func TestTreeAttentionSkipsHiddenKeys(t *testing.T) {
	const seqLen, prefix, leaf, size = 768, 100, 156, 16
	const hiddenFrom, hiddenTo, checkedFrom = prefix + 4, prefix + 2*leaf - 32, 512
	m := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, isa := range levels() {
			forward, back := attention(m, typ, 1, seqLen, 1, 1, size, oneDocument)
			forward.End = m.Ints(seqLen, optest.SharedPrefix(seqLen, prefix, leaf))
			back.End = forward.End
			for i := hiddenFrom * size; i < hiddenTo*size; i++ {
				optest.Set(forward.K, i, math.NaN())
				optest.Set(forward.V, i, math.NaN())
			}
			k := pool(t, 1, isa)
			if err := errors.Join(k.Run(forward), k.Run(back)); err != nil {
				t.Fatal(err)
			}
			for i := checkedFrom * size; i < seqLen*size; i++ {
				if math.IsNaN(optest.At(forward.Out, i) + optest.At(back.DQ, i)) {
					t.Fatalf("%v, %v: row %d read a hidden key", isa, typ, i/size)
				}
			}
		}
	}
}

func TestEndOutOfRangeIsAnIndexError(t *testing.T) {
	const seqLen, row = 10, 4
	m := optest.NewMemory(t, optest.Rand(t))
	k := pool(t, 1, Detect())
	for _, wrong := range []int32{row, seqLen + 1, -1} {
		forward, back := attention(m, device.F32, 2, seqLen, 1, 1, 16, oneDocument)
		forward.End = m.Ints(2*seqLen, func(int) int { return seqLen })
		forward.End.I32()[seqLen+row], back.End = wrong, forward.End
		for _, op := range []device.Op{forward, back} {
			want := device.IndexError{Op: device.Name(op), Operand: "End", Index: seqLen + row, Value: wrong, Low: row + 1, High: seqLen}
			var got *device.IndexError
			if err := k.Run(op); !errors.As(err, &got) || *got != want {
				t.Errorf("got %v, want %v", err, &want)
			}
		}
	}
}

// BenchmarkTreeAttention runs SmolLM2-135M's attention on 2,048 rows: one causal document, and a prefix
// of 400 tokens with leaves of 27. GFLOP/s counts only the scores that the mask leaves.
func BenchmarkTreeAttention(b *testing.B) {
	const seqLen, heads, kvHeads, size = 2048, 9, 3, 64
	m := optest.NewMemory(b, rand.New(rand.NewPCG(1, 2)))
	for _, prefix := range []int{seqLen, 400} {
		forward, back := attention(m, device.F32, 1, seqLen, heads, kvHeads, size, oneDocument)
		end, scores := optest.SharedPrefix(seqLen, prefix, 27), 0
		for i := range seqLen {
			scores += heads * (end(i) - i)
		}
		if prefix < seqLen {
			forward.End = m.Ints(seqLen, end)
			back.End = forward.End
		}
		for _, c := range []struct {
			op    device.Op
			gemms int
		}{{forward, 2}, {back, 5}} {
			for _, threads := range []int{1, 2} {
				b.Run(fmt.Sprintf("prefix=%d/%s/%dt", prefix, device.Name(c.op), threads), func(b *testing.B) {
					k := pool(b, threads, Detect())
					if err := k.Run(forward); err != nil {
						b.Fatal(err)
					}
					for b.Loop() {
						if err := k.Run(c.op); err != nil {
							b.Fatal(err)
						}
					}
					b.ReportMetric(float64(2*c.gemms*size*scores*b.N)/b.Elapsed().Seconds()/1e9, "GFLOP/s")
				})
			}
		}
	}
}
