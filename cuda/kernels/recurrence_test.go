package kernels

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/rowtree"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// testForest is sequences of equal length, with their links.
type testForest struct {
	seqs, seqLen, depth int
	links               device.Tensor
}

// forestOf returns sequences in which each row's parent is the row before, except for the rows in jumps. Odd sequences
// are one chain, so that a kernel must read the links of its own sequence.
func forestOf(m optest.Memory, seqs, seqLen int, jumps map[int]int) testForest {
	start, end := m.Blank(device.I32, seqs*seqLen), m.Blank(device.I32, seqs*seqLen)
	for s := range seqs {
		parent := func(row int) int {
			if p, ok := jumps[row]; ok && s%2 == 0 {
				return p
			}
			return row - 1
		}
		for row := range seqLen {
			for ancestor := row; ancestor >= 0; ancestor = parent(ancestor) {
				start.I32()[s*seqLen+row], end.I32()[s*seqLen+ancestor] = int32(ancestor), int32(row+1)
			}
		}
	}
	f := testForest{seqs: seqs, seqLen: seqLen}
	f.links, f.depth = m.Links(start, end, seqLen)
	return f
}

// nested returns jumps that give each of the first `depth` rows a second child of two rows, from row `from` on.
func nested(depth, from int) map[int]int {
	jumps := map[int]int{}
	for i := range depth {
		jumps[from+2*i] = depth - 1 - i
	}
	return jumps
}

// edgeForests put roots, branches and later children on both sides of the boundaries of 16, 32 and 64 rows.
func edgeForests(m optest.Memory) []testForest {
	return []testForest{
		forestOf(m, 5, 1, nil), // more sequences than delta_rule_backward_gates has warps
		forestOf(m, 1, 16, map[int]int{15: -1}),
		forestOf(m, 1, 64, map[int]int{16: -1, 31: -1, 32: -1}),
		forestOf(m, 2, 65, map[int]int{16: 14, 17: 14, 30: 14, 32: 30, 34: 14, 64: 2}),
		forestOf(m, 1, 131, map[int]int{66: 64, 70: 64, 75: 63, 97: 40, 100: 31, 127: 5, 129: -1}),
		forestOf(m, 1, 40, nested(rowtree.MaxDepth+2, 20)),
	}
}

// smallTree has two levels of branches, a reused slot and two roots.
func smallTree(m optest.Memory, seqs int) testForest {
	return forestOf(m, seqs, 18, map[int]int{5: 3, 7: 3, 9: 1, 12: 9, 14: -1})
}

func convOps(m optest.Memory, typ, gradType device.DType, f testForest, channels int) []device.Op {
	n, weights := f.seqs*f.seqLen*channels, channels*device.ConvWidth
	o := &device.CausalConv{
		X: m.Normal(typ, n, 0, 1), Weight: m.Normal(typ, weights, 0, 1), Links: f.links, Out: m.Blank(typ, n),
		Seqs: f.seqs, SeqLen: f.seqLen, Channels: channels,
	}
	b := &device.CausalConvBackward{
		X: o.X, Weight: o.Weight, Links: f.links, DOut: m.Normal(typ, n, 0, 1), DWeight: m.Normal(gradType, weights, 0, 1),
		Seqs: f.seqs, SeqLen: f.seqLen, Channels: channels, Accumulate: f.seqLen%2 == 0,
	}
	b.DX, b.Scratch = b.DOut, m.Blank(device.F32, b.ScratchLen())
	return []device.Op{o, b}
}

type deltaHeads struct{ keyHeads, valueHeads, keySize, valueSize int }

// deltaRuleOf returns a DeltaRule whose even heads are slow, so that a wrong or leaked state shows many rows later.
func deltaRuleOf(m optest.Memory, typ device.DType, f testForest, h deltaHeads) *device.DeltaRule {
	rows, values := f.seqs*f.seqLen, h.valueHeads*h.valueSize
	o := &device.DeltaRule{
		QKV: m.Normal(typ, rows*(2*h.keyHeads*h.keySize+values), 0, 1),
		A:   m.Normal(typ, rows*h.valueHeads, 0, 1), B: m.Normal(typ, rows*h.valueHeads, 0, 1),
		ALog: m.Floats(typ, h.valueHeads, func(i int) float64 { return float64(i%2*5 - 4) }), DTBias: m.Normal(typ, h.valueHeads, 0, 1),
		Links: f.links, Out: m.Blank(typ, rows*values), U: m.Blank(device.F32, rows*values),
		Seqs: f.seqs, SeqLen: f.seqLen, KeyHeads: h.keyHeads, ValueHeads: h.valueHeads,
		KeySize: h.keySize, ValueSize: h.valueSize, Depth: f.depth,
	}
	if f.depth > 0 {
		o.Scratch = m.Blank(device.F32, o.ScratchLen())
	}
	return o
}

// withBackward returns o and its backward operation.
func withBackward(m optest.Memory, o *device.DeltaRule, gradType device.DType) []device.Op {
	done, typ := m.Clone(o).(*device.DeltaRule), o.QKV.Type
	done.Reference()
	b := &device.DeltaRuleBackward{
		QKV: o.QKV, A: o.A, B: o.B, ALog: o.ALog, DTBias: o.DTBias, Links: o.Links, U: done.U, DOut: m.Normal(typ, int(o.Out.Len), 0, 1),
		DQKV: m.Blank(typ, int(o.QKV.Len)), DA: m.Blank(typ, int(o.A.Len)), DB: m.Blank(typ, int(o.B.Len)),
		DALog: m.Normal(gradType, o.ValueHeads, 0, 1), DDTBias: m.Normal(gradType, o.ValueHeads, 0, 1),
		Seqs: o.Seqs, SeqLen: o.SeqLen, KeyHeads: o.KeyHeads, ValueHeads: o.ValueHeads, KeySize: o.KeySize, ValueSize: o.ValueSize,
		Depth: o.Depth, Accumulate: o.SeqLen%2 == 0,
	}
	b.Scratch = m.Blank(device.F32, b.ScratchLen())
	return []device.Op{o, b}
}

// A decodeRun is adjacent rows of one slot. It is padding if it starts at testCacheLen.
type decodeRun struct{ slot, position, rows int }

const testCacheLen, testSlots = 50, 7

// decodeOps returns a CausalConvDecode and a DeltaRuleDecode of the runs.
func decodeOps(m optest.Memory, typ device.DType, channels int, h deltaHeads, runs ...decodeRun) []device.Op {
	var positions, slots []int
	for _, r := range runs {
		for i := range r.rows {
			positions, slots = append(positions, r.position+i), append(slots, r.slot)
		}
	}
	rows := len(slots)
	cached, slot := m.Ints(rows, func(i int) int { return positions[i] }), m.Ints(rows, func(i int) int { return slots[i] })
	f := deltaRuleOf(m, typ, testForest{seqs: 1, seqLen: rows}, h)
	return []device.Op{
		&device.CausalConvDecode{
			X: m.Normal(typ, rows*channels, 0, 1), Weight: m.Normal(typ, channels*device.ConvWidth, 0, 1), Cached: cached, Slot: slot,
			State: m.Normal(typ, testSlots*(device.ConvWidth-1)*channels, 0, 1), Out: m.Blank(typ, rows*channels),
			Rows: rows, Channels: channels, Slots: testSlots, CacheLen: testCacheLen,
		},
		&device.DeltaRuleDecode{
			QKV: f.QKV, A: f.A, B: f.B, ALog: f.ALog, DTBias: f.DTBias, Cached: cached, Slot: slot,
			State: m.Normal(device.F32, testSlots*h.valueHeads*h.keySize*h.valueSize, 0, 0.3), Out: f.Out,
			Rows: rows, KeyHeads: h.keyHeads, ValueHeads: h.valueHeads, KeySize: h.keySize,
			ValueSize: h.valueSize, Slots: testSlots, CacheLen: testCacheLen,
		},
	}
}

var (
	floatTypes = []device.DType{device.F32, device.BF16}
	oneHead    = deltaHeads{1, 1, 32, 32}
	// raceSchedules are the plain order, and a random one under the race detector.
	raceSchedules = []schedule{schedules[0], schedules[2]}
)

func TestCausalConvAtTileBoundariesAndBranches(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range floatTypes {
		ops := convOps(m, typ, device.F32, smallTree(m, 1), (convThreads+1)*convWide) // two blocks of channels
		ops = append(ops, convOps(m, typ, typ, smallTree(m, 1), convThreads+1)...)
		for _, f := range edgeForests(m) {
			ops = append(append(ops, convOps(m, typ, typ, f, 8)...), convOps(m, typ, device.F32, f, 3)...)
		}
		for _, op := range ops {
			if err := verify(m, rng, op, raceSchedules...); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

func TestDeltaRuleAtTileBoundariesAndBranches(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range floatTypes {
		var ops []device.Op
		for _, f := range edgeForests(m) {
			ops = append(ops, withBackward(m, deltaRuleOf(m, typ, f, oneHead), device.F32)...)
		}
		// A row with an exact dg and a state in every strip.
		ops = append(ops, withBackward(m, deltaRuleOf(m, typ, forestOf(m, 1, 66, nil), deltaHeads{1, 1, 128, 64}), typ)...)
		// Enough heads to tell how DALog and DDTBias are rounded.
		ops = append(ops, withBackward(m, deltaRuleOf(m, typ, forestOf(m, 1, 2, nil), deltaHeads{1, 24, 32, 32}), typ)[1])
		fast := deltaRuleOf(m, typ, smallTree(m, 1), oneHead) // Qwen3.5's fastest heads, where g is below −50
		optest.Set(fast.ALog, 0, 4.875)
		for _, op := range append(ops, withBackward(m, fast, typ)...) {
			if err := verify(m, rng, op, raceSchedules...); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

func TestDeltaRuleAtEveryHeadSize(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range floatTypes {
		for _, h := range []deltaHeads{{2, 4, 32, 32}, {1, 1, 128, 128}, {1, 2, 64, 96}, {1, 1, 96, 32}, {1, 1, 32, 64}} {
			ops := withBackward(m, deltaRuleOf(m, typ, smallTree(m, h.keyHeads), h), typ)
			for _, op := range append(ops, decodeOps(m, typ, 1, h, decodeRun{1, 3, 2}, decodeRun{1, testCacheLen, 1})[1]) {
				if err := verify(m, rng, op, raceSchedules...); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
	}
}

func TestRecurrentDecodingOfRunsAndPadding(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range floatTypes {
		for i, runs := range [][]decodeRun{
			{{6, 0, 1}, {0, 1, 1}, {2, 0, 2}, {1, 7, 2}, {4, 0, 3}, {3, 1, 3}},
			// Padding names slots that are in use and one that is not. The run of slot 2 crosses row 32.
			{{2, testCacheLen, 17}, {0, 0, 4}, {2, testCacheLen - 17, 18}, {5, testCacheLen, 1}, {1, 2, 1}},
		} {
			ops := decodeOps(m, typ, (convThreads+1)*convWide, deltaHeads{1, 1 + i, 32, 32}, runs...)
			for _, op := range append(ops, decodeOps(m, typ, 3, oneHead, runs...)[0]) {
				if err := verify(m, rng, op, raceSchedules...); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
	}
	for _, op := range draftOps(m) {
		if err := verify(m, rng, op, raceSchedules...); err != nil {
			t.Errorf("%s: %v", device.Format(op), err)
		}
	}
}

// draftOps returns decoding operations whose slots have one draft row, none, and more than a tile.
func draftOps(m optest.Memory) (all []device.Op) {
	runs := []decodeRun{{6, 0, 2}, {0, 1, 2}, {2, 5, 21}}
	flags := slices.Concat([]int{0, 1}, []int{0, 0}, []int{0, 0, 0}, slices.Repeat([]int{1}, 18))
	draft := m.Ints(len(flags), func(i int) int { return flags[i] })
	for _, typ := range floatTypes {
		for i, h := range []deltaHeads{oneHead, {1, 1, 128, 32}} {
			ops := decodeOps(m, typ, 3+i, h, runs...)
			ops[0].(*device.CausalConvDecode).Draft = draft
			ops[1].(*device.DeltaRuleDecode).Draft = draft
			all = append(all, ops...)
		}
	}
	return all
}

func TestRecurrentKernelsTrapOnBadIndices(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range floatTypes {
		f := smallTree(m, 1)
		conv, delta := convOps(m, typ, typ, f, 4), withBackward(m, deltaRuleOf(m, typ, f, oneHead), typ)
		delta = append(delta, deltaRuleOf(m, typ, f, deltaHeads{1, 1, 128, 32}))
		for _, c := range []struct {
			row, column int
			wrong       []int
			ops         []device.Op
		}{
			{4, rowtree.Parent, []int{-2, 4, 1<<31 - 1}, append(conv, delta...)},
			{5, rowtree.Sibling, []int{-2, 5, f.seqLen}, append(conv[1:], delta...)},
			{16, rowtree.Slot, []int{-2, f.depth}, delta},
			{3, rowtree.Slot, []int{-1}, delta}, // a later child needs it
		} {
			entry := &f.links.I32()[c.row*rowtree.Columns+c.column]
			valid := *entry
			for _, wrong := range c.wrong {
				*entry = int32(wrong)
				for _, op := range c.ops {
					if err := verifyTraps(m.Clone(op)); err != nil {
						t.Errorf("%s with Links[%d,%d] = %d: %v", device.Name(op), c.row, c.column, wrong, err)
					}
				}
			}
			*entry = valid
		}
		ops := decodeOps(m, typ, 4, oneHead, decodeRun{0, 0, 1}, decodeRun{1, 0, 1}, decodeRun{0, 1, 1})[1:] // slot 0 is split
		ops = append(ops, decodeOps(m, typ, 4, deltaHeads{1, 1, 128, 32}, decodeRun{0, 0, 1}, decodeRun{1, 0, 1}, decodeRun{0, 1, 1})[1])
		for _, wrong := range []decodeRun{{-1, 0, 1}, {testSlots, 0, 1}, {1, -1, 1}} {
			ops = append(ops, decodeOps(m, typ, 4, oneHead, decodeRun{0, 0, 1}, wrong)...)
		}
		for i, op := range ops {
			if err := verifyTraps(op); err != nil {
				t.Errorf("%s, case %d: %v", device.Name(op), i, err)
			}
		}
	}
}

// Generation continues a prompt with the bits that training computes for it.
func TestDeltaRuleDecodeEqualsDeltaRuleBitwise(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	const rows = 19
	train := deltaRuleOf(m, device.F32, forestOf(m, 1, rows, nil), oneHead)
	decode := decodeOps(m, device.F32, 1, oneHead, decodeRun{3, 0, rows})[1].(*device.DeltaRuleDecode)
	decode.QKV = train.QKV
	decode.A = train.A
	decode.B = train.B
	decode.ALog = train.ALog
	decode.DTBias = train.DTBias
	for _, op := range []device.Op{train, decode} {
		if err := run(op, schedules[0], 0); err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(optest.Bytes(decode.Out), optest.Bytes(train.Out)) {
		t.Error("the outputs differ")
	}
}

func TestLowerRejectsUnsupportedDeltaRule(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, h := range []deltaHeads{{1, 1, 16, 32}, {1, 1, 32, 40}, {1, 1, 160, 32}, {1, 1, 32, 160}, oneHead} {
		ops := withBackward(m, deltaRuleOf(m, device.F32, forestOf(m, 1, 1, nil), h), device.F32)
		for _, op := range append(ops, decodeOps(m, device.F32, 1, h, decodeRun{0, 0, 1})[1]) {
			want := fmt.Sprintf("unsupported key size %d or value size %d: the GPU kernels need 32, 64, 96 or 128", h.keySize, h.valueSize)
			if h == oneHead {
				op, want = misaligned(m, op), "not aligned to 16 bytes"
			}
			if _, err := Lower(op); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want an error with %q", device.Format(op), err, want)
			}
		}
	}
}
