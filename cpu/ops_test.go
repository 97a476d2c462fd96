//go:build cgo && (amd64 || arm64)

package cpu

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestWhatIsNotFiniteIsNeverLost(t *testing.T) {
	testtier.Medium(t)
	rng := optest.Rand(t)
	allOnes := math.Float64frombits(math.MaxUint64) // a NaN, too, as in memory that was filled with 0xff
	poisons := []float64{math.NaN(), allOnes, math.Inf(1), math.Inf(-1)}
	var machines []*kernels
	for _, isa := range levels() {
		machines = append(machines, pool(t, 1, isa))
	}
	memory := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		covered := map[string]bool{} // by operation, operand and its type
		for _, c := range optest.Cases(t, rng, typ) {
			// The gate takes two of each generator's four random cases, and from the others the operands that those lack.
			inSample := testtier.IsFull() || strings.HasSuffix(c.Name, "/0") || strings.HasSuffix(c.Name, "/1")
			got, want := memory.Clone(c.Op), memory.Clone(c.Op)
			for i, o := range device.Operands(c.Op) {
				if o.Access&device.Read == 0 || !o.T.Type.Float() {
					continue
				}
				key := fmt.Sprint(device.Name(c.Op), ".", o.Name, ":", o.T.Type)
				if covered[key] && !inSample {
					continue
				}
				covered[key] = true
				poison := poisons[rng.IntN(len(poisons))]
				if o.Name == "Stats" && poison < 0 { // a sum of exponentials is never negative
					poison = -poison
				}
				at := rng.IntN(int(o.T.Len))
				reset := func(op device.Op) {
					restore(op, c.Op)
					optest.Set(*device.Operands(op)[i].T, at, poison)
				}
				reset(want)
				want.Reference()
				for _, k := range machines {
					reset(got)
					if err := k.Run(got); err != nil {
						t.Fatal(err)
					}
					if err := optest.KeepsPoison(got, want); err != nil {
						t.Errorf("%v: %s: %v in %s: %v", k.isa(), c.Name, poison, o.Name, err)
					}
				}
			}
		}
	}
}

func TestTheExponentialIsRightOverItsWholeRange(t *testing.T) {
	const n = 40000
	memory := optest.NewMemory(t, rand.New(rand.NewPCG(1, 1)))
	gate := memory.Floats(device.F32, n, func(i int) float64 { return 240 * (float64(i)/n - 0.5) })
	one := memory.Floats(device.F32, n, func(int) float64 { return 1 })
	for _, isa := range levels() {
		k := pool(t, 1, isa)
		got := &device.SwiGLU{Gate: gate, Up: one, Out: memory.Blank(device.F32, n), N: n}
		if err := k.Run(got); err != nil {
			t.Fatal(err)
		}
		for i := range n {
			x := float64(gate.F32()[i])
			want := x / (1 + math.Exp(-x))
			// Four roundings; below the normal numbers, a few of the smallest.
			if d := math.Abs(float64(got.Out.F32()[i]) - want); d > 0x1p-22*math.Abs(want)+0x1p-120 {
				t.Fatalf("%v: x·σ(x) of %v is %v, want %v", isa, x, got.Out.F32()[i], want)
			}
		}
	}
}

func TestARowThatSeesOneKeyHasNoScoreGradient(t *testing.T) {
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		forward, back := attention(memory, typ, 1, 40, 4, 2, 64, func(i int) int { return i })
		for _, isa := range levels() {
			k := pool(t, 1, isa)
			if err := errors.Join(k.Run(forward), k.Run(back)); err != nil {
				t.Fatal(err)
			}
			for i := range int(back.DQ.Len) {
				if x := optest.At(back.DQ, i); x != 0 && typ == device.F32 {
					t.Fatalf("%v: DQ[%d] of a row that sees only itself is %v, want 0", isa, i, x)
				}
			}
		}
	}
}

// attention returns a forward and its backward on fresh memory.
func attention(
	m optest.Memory, typ device.DType, seqs, seqLen, heads, kvHeads, size int, start func(row int) int,
) (*device.Attention, *device.AttentionBackward) {
	rows := seqs * seqLen
	q, k := rows*heads*size, rows*kvHeads*size
	f := &device.Attention{
		Q: m.Normal(typ, q, 0, 1), K: m.Normal(typ, k, 0, 1), V: m.Normal(typ, k, 0, 1),
		Start: m.Ints(rows, func(i int) int { return start(i % seqLen) }), Out: m.Blank(typ, q), LSE: m.Blank(device.F32, rows*heads),
		Seqs: seqs, SeqLen: seqLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: float32(1 / math.Sqrt(float64(size))),
	}
	return f, &device.AttentionBackward{
		Parts: m.Parts(f),
		Q:     f.Q, K: f.K, V: f.V, Start: f.Start, Out: f.Out, LSE: f.LSE,
		DOut: m.Normal(typ, q, 0, 1), D: m.Blank(device.F32, rows*heads), DQ: m.Blank(typ, q), DK: m.Blank(typ, k), DV: m.Blank(typ, k),
		Seqs: seqs, SeqLen: seqLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: f.Scale,
	}
}

// Attention splits heads if there are fewer heads than threads, and repacks keys that exceed the scratch. Both
// paths must give the same bits as the common one.
func TestAttentionSplitHeadsAndRepackingAreBitIdentical(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	best := Detect()
	// A key and its value take 1 KiB of the 24 MiB of scratch, or half of that where they stay in bf16.
	const tooManyKeys = 25000
	tooManyBF16Keys := tooManyKeys
	if best == AVX512BF16 {
		tooManyBF16Keys *= 2
	}
	// Only the last rows see all keys. The others are in short documents, which keeps the reference cheap.
	lastRowsSeeAll := func(from int) func(int) int {
		return func(i int) int {
			if i >= from {
				return 0
			}
			return i / 4 * 4
		}
	}
	for name, c := range map[string]struct {
		typ                                device.DType
		seqs, seqLen, heads, kvHeads, size int
		start                              func(int) int
		threads                            []int
		scratchHolds                       bool
	}{
		"one key-value head for many threads": {device.F32, 1, 300, 6, 1, 64, func(int) int { return 0 }, []int{2, 3, 5, 16}, true},
		"documents within blocks of keys":     {device.F32, 1, 390, 4, 2, 80, func(i int) int { return i / 37 * 37 }, []int{3, 4}, true},
		"a wavefront over runs of two blocks": {device.F32, 1, 1100, 3, 1, 16, func(i int) int { return i / 700 * 700 }, []int{2}, true},
		"starts that go back":                 {device.F32, 1, 280, 2, 2, 16, func(i int) int { return i % 3 * i / 3 }, []int{3}, true},
		"bf16, heads of their own":            {device.BF16, 2, 257, 3, 3, 128, func(i int) int { return i / 200 * 200 }, []int{4, 7}, true},
		"bf16, one key-value head":            {device.BF16, 1, 410, 4, 1, 64, func(int) int { return 0 }, []int{2, 3, 16}, true},
		"bf16, documents within blocks":       {device.BF16, 1, 555, 4, 2, 80, func(i int) int { return i / 37 * 37 }, []int{3, 4}, true},
		"bf16, a document that fills a block": {device.BF16, 1, 390, 3, 1, 48, func(i int) int { return i / 256 * 256 }, []int{2, 3}, true},
		"bf16, starts that go back":           {device.BF16, 1, 333, 2, 2, 6, func(i int) int { return i % 3 * i / 3 }, []int{3}, true},
		"more keys than the scratch holds":    {device.F32, 1, tooManyKeys, 1, 1, 128, lastRowsSeeAll(tooManyKeys - 10), []int{2}, false},
		"bf16, more keys than the scratch holds": {
			device.BF16, 1, tooManyBF16Keys, 1, 1, 128, lastRowsSeeAll(tooManyBF16Keys - 5), []int{2}, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			if !c.scratchHolds && c.typ == device.BF16 {
				testtier.Full(t)
			}
			memory := optest.NewMemory(t, rng)
			forward, back := attention(memory, c.typ, c.seqs, c.seqLen, c.heads, c.kvHeads, c.size, c.start)
			whole := pool(t, 1, best)
			for _, op := range []device.Op{forward, back} {
				blank, want := memory.Clone(op), memory.Clone(op)
				want.Reference()
				if err := whole.Run(op); err != nil {
					t.Fatal(err)
				}
				if err := optest.CompareWithinBounds(memory, op, want, blank); err != nil {
					t.Errorf("1 thread: %v", err)
				}
				got := want // its memory is free now
				for _, threads := range c.threads {
					restore(got, blank)
					if err := pool(t, threads, best).Run(got); err != nil {
						t.Fatal(err)
					}
					if err := optest.Compare(got, op, nil); err != nil {
						t.Errorf("%d threads have other bits: %v", threads, err)
					}
				}
			}
		})
	}
}

func TestDecodingAfterAPrefillIsAttentionOverTheWhole(t *testing.T) {
	const seqLen, heads, kvHeads, size = 200, 6, 2, 64
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		whole, _ := attention(memory, typ, 1, seqLen, heads, kvHeads, size, func(int) int { return 0 })
		whole.Reference()
		cached := memory.Ints(1, func(int) int { return 0 })
		cache := seqLen * kvHeads * size
		kCache, vCache := memory.Normal(typ, cache, 0, 1), memory.Normal(typ, cache, 0, 1)
		k := pool(t, 2, Detect())
		for at := 0; at < seqLen; {
			n := 1
			if at == 0 {
				n = seqLen - 20
			}
			q, kv := int64(heads*size), int64(kvHeads*size)
			part := &device.AttentionDecode{
				Q: whole.Q.Slice(int64(at)*q, int64(n)*q), K: whole.K.Slice(int64(at)*kv, int64(n)*kv),
				V: whole.V.Slice(int64(at)*kv, int64(n)*kv), Cached: cached,
				KCache: kCache, VCache: vCache, Out: memory.Blank(typ, n*heads*size),
				Seqs: 1, SeqLen: n, CacheLen: seqLen, Heads: heads, KVHeads: kvHeads, HeadSize: size, Scale: whole.Scale,
			}
			blank := memory.Clone(part)
			if err := k.Run(part); err != nil {
				t.Fatal(err)
			}
			want := *part
			want.Out = whole.Out.Slice(int64(at)*q, int64(n)*q)
			if err := optest.CompareWithinBounds(memory, part, &want, blank); err != nil {
				t.Fatalf("%v, rows from %d on: %v", typ, at, err)
			}
			at += n
			cached.I32()[0] = int32(at)
		}
	}
}

func TestALaunchAllocatesNothing(t *testing.T) {
	rng := optest.Rand(t)
	k := pool(t, 2, Detect())
	for _, c := range optest.Cases(t, rng, device.F32) {
		if n := testing.AllocsPerRun(3, func() {
			if err := k.Run(c.Op); err != nil {
				t.Fatal(err)
			}
		}); n != 0 {
			t.Errorf("%s: %v allocations a launch", c.Name, n)
		}
	}
}
