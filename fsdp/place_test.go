package fsdp

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// alive returns the peak size of simultaneously live temporary buffers, summed over arenas. It is a
// lower bound for any memory layout.
func alive(p *Plan) (sum int64) {
	first := map[device.Buf]int{}
	last := map[device.Buf]int{}
	steps := 0
	for _, prog := range p.Programs() {
		for _, s := range prog.Steps {
			for _, o := range device.Operands(s.Op) {
				if b := o.T.Buf; !p.Buffers[b-1].Lasts {
					if _, ok := first[b]; !ok {
						first[b] = steps
					}
					last[b] = steps
				}
			}
			steps++
		}
	}
	for m := range p.Arenas {
		change := make([]int64, steps+1)
		for b, i := range first {
			if buf := p.Buffers[b-1]; buf.In == device.Memory(m) {
				change[i] += align(buf.Bytes)
				change[last[b]+1] -= align(buf.Bytes)
			}
		}
		var now, peak int64
		for _, c := range change {
			now += c
			peak = max(peak, now)
		}
		sum += peak
	}
	return sum
}

// activations returns the bytes that all arenas reserve for activations and other temporary
// buffers.
func activations(p *Plan) (sum int64) {
	for _, a := range p.Arenas {
		sum += a.Bytes - a.Scratch
	}
	return sum
}

// For built-in model shapes, with persistent or transient gradients, the memory for temporary
// buffers is within 2% of their peak live size, and planning is fast.
func TestBufferLayoutIsNearOptimalAndPlanningIsFast(t *testing.T) {
	testtier.Long(t)
	names := []string{"qwen2.5-7b", "qwen3-0.6b", "tiny"}
	if testtier.IsFull() {
		names = append(names, "qwen2.5-0.5b", "smollm2-135m")
	}
	for _, name := range names {
		src, err := model.Resolve(name)
		if err != nil {
			t.Fatal(err)
		}
		quickest := time.Hour // take the minimum, since other processes compete for the CPUs
		for i, c := range []struct{ seqs, micros, ranks int }{{1, 0, 1}, {4, 0, 1}, {1, 1, 1}, {4, 1, 1}, {4, 1, 2}} {
			for j, typ := range []device.DType{device.F32, device.BF16} {
				for k, r := range []Recompute{RecomputeNone, RecomputeSelective, RecomputeBlock} {
					if (i+j+k)%2 != 0 && !testtier.IsFull() { // keeps every pair of values
						continue
					}
					began := time.Now()
					p, err := NewPlan(Options{
						Model: src.Config, Type: typ, Train: true, Eval: true,
						Seqs: c.seqs, SeqLen: 512, Recompute: r, MicroBatches: c.micros,
						Mesh: Mesh{Within: c.ranks}, Strategy: FullShard, Decoding: Decoding{Seqs: 1, CacheLen: 512, Prefill: 64},
					})
					if err != nil {
						t.Fatal(err)
					}
					quickest = min(quickest, time.Since(began))
					if got, peak := activations(p), alive(p); float64(got) > 1.02*float64(peak) || got < peak {
						t.Errorf("%s, %+v, %s, recompute %s: what does not last takes %d bytes, %d are in use at once", name, c, typ, r, got, peak)
					}
				}
			}
		}
		if quickest > 5*time.Second {
			t.Errorf("%s: planning took %v and more", name, quickest)
		}
	}
}

func BenchmarkPlan7B(b *testing.B) {
	src, err := model.Resolve("qwen2.5-7b")
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		_, err := NewPlan(Options{
			Model: src.Config, Type: device.BF16, Train: true, Eval: true, Seqs: 4,
			SeqLen: 512, Recompute: RecomputeBlock,
		})
		if err != nil {
			b.Fatal(err)
		}
	}
}

func TestStackTakesLowestFreeOffsetsAcrossWindows(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	lives := make([]life, 300)
	for i := range lives {
		first := random.IntN(3000)
		lives[i] = life{first: first, last: first + random.IntN(1<<random.IntN(12)), bytes: 1 + random.Int64N(8)}
	}
	stack(lives, false)
	for i, l := range lives {
		var want int64
		collides := func(q life) bool {
			return q.first <= l.last && l.first <= q.last && q.off < want+l.bytes && want < q.off+q.bytes
		}
		for slices.ContainsFunc(lives[:i], collides) {
			want++
		}
		if l.off != want {
			t.Fatalf("life %d is %+v, and the lowest free offset is %d", i, l, want)
		}
	}
}

func TestHeaviestFirstIsAStableSort(t *testing.T) {
	lives := []life{{buf: 1, bytes: 2}, {buf: 2, bytes: 9}, {buf: 3, bytes: 2}, {buf: 4, bytes: 5}, {buf: 5, bytes: 9}}
	want := []life{lives[1], lives[4], lives[3], lives[0], lives[2]}
	if got := heaviestFirst(lives, func(l *life) int64 { return l.bytes }); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
