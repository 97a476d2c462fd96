//go:build cgo && (amd64 || arm64)

package cpu

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// The windows and the head sizes each select every tile width, with and without padding.
func TestSmallWindowsMatchReference(t *testing.T) {
	testtier.Medium(t)
	m := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range []int{6, 20, 40, 64, 72, 80, 96} {
			op := m.Windowed(typ, []int{17, 1, 35, 62, 16}, 2, size)
			verifyAtAllLevels(t, m, op, m.BidirectionalBackward(op))
		}
	}
}

// One large window sends all others to the general kernel, which must not change their results.
func TestSmallWindowHasTheBitsOfFullAttention(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, isa := range levels() {
		k := pool(t, 1, isa)
		for _, typ := range []device.DType{device.F32, device.BF16} {
			for _, s := range []struct{ rows, size int }{{64, 80}, {37, 72}, {18, 12}, {1, 64}} {
				length := m.Ints(1, func(int) int { return s.rows })
				forward := m.Windowed(typ, []int{s.rows}, 2, s.size)
				want := m.Clone(forward).(*device.AttentionBidirectional)
				full := *want // writes want's results
				full.Length, full.Start, full.End = length, device.Tensor{}, device.Tensor{}
				if err := errors.Join(k.Run(forward), k.Run(&full), optest.Compare(forward, want, nil)); err != nil {
					t.Errorf("%v, %s: %v", isa, device.Format(forward), err)
				}

				backward := m.BidirectionalBackward(forward)
				wantBackward := m.Clone(backward).(*device.AttentionBidirectionalBackward)
				fullBackward := *wantBackward
				fullBackward.Length, fullBackward.Start, fullBackward.End = length, device.Tensor{}, device.Tensor{}
				if err := errors.Join(k.Run(backward), k.Run(&fullBackward), optest.Compare(backward, wantBackward, nil)); err != nil {
					t.Errorf("%v, %s: %v", isa, device.Format(backward), err)
				}
			}
		}
	}
}

// BenchmarkWindowedAttention reports the median times of Qwen2.5-VL's windowed attention, for images of 32×32 and
// 36×36 patches. To compare with another commit, copy this file there and alternate the two test binaries.
func BenchmarkWindowedAttention(b *testing.B) {
	whole := slices.Repeat([]int{64}, 16)
	ragged := append(slices.Repeat([]int{64, 64, 64, 64, 32}, 4), 32, 32, 32, 32, 16)
	for _, c := range []struct {
		name    string
		typ     device.DType
		heads   int
		windows []int
	}{
		{"whole", device.F32, 6, whole},
		{"whole", device.F32, 16, whole},
		{"ragged", device.F32, 16, ragged},
		{"whole", device.BF16, 16, whole},
	} {
		for _, threads := range []int{1, 2} {
			b.Run(fmt.Sprintf("%dt/%v/%dheads/%s", threads, c.typ, c.heads, c.name), func(b *testing.B) {
				k := pool(b, threads, Detect())
				m := optest.NewMemory(b, rand.New(rand.NewPCG(1, 2)))
				forward := m.Windowed(c.typ, c.windows, c.heads, 80)
				ops := []device.Op{forward, m.BackwardAfter(forward)}
				var times [2][]time.Duration
				for b.Loop() {
					for i, op := range ops {
						start := time.Now()
						if err := k.Run(op); err != nil {
							b.Fatal(err)
						}
						times[i] = append(times[i], time.Since(start))
					}
				}
				for i, unit := range []string{"forward-ms", "backward-ms"} {
					slices.Sort(times[i])
					b.ReportMetric(1e3*times[i][len(times[i])/2].Seconds(), unit)
				}
			})
		}
	}
}
