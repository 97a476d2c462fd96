package kernels

import (
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// attentionShape describes a test case for attention, forward and backward.
type attentionShape struct {
	typ                                device.DType
	seqs, seqLen, heads, kvHeads, size int
	start                              func(row int) int
}

func oneDocument(int) int { return 0 }

func documentsOf(n int) func(int) int { return func(i int) int { return i / n * n } }

// farBack makes three rows, in either half of their tiles, attend to all earlier keys. Others see only themselves.
func farBack(i int) int {
	switch i {
	case 37, 67, 188:
		return 0
	}
	return i
}

// fartherBack makes a few rows attend back to key 0 from more than 32 tiles away, beyond one scan of the DK/DV kernel.
func fartherBack(i int) int {
	switch i - 33*64 {
	case 5, 64 + 40, 128 + 3, 192 + 50, 256 + 9:
		return 0
	}
	return i / 63 * 63
}

// loneQueries makes one row of every second 16-row tile attend back to key 0, each at another offset in its tile. The
// last of these is beyond one scan of the DK/DV kernel at head size 256. Other rows see only themselves.
func loneQueries(i int) int {
	if i%33 == 0 {
		return 0
	}
	return i
}

// windowOf makes each row attend to its own 64-key tile and to the given number of tiles before it.
func windowOf(tiles int) func(int) int {
	return func(i int) int { return max(0, i/64-tiles) * 64 }
}

// randomStart returns a pseudo-random first visible key for row i, in [0, i].
func randomStart(i int) int { return int(uint32(i) * 2654435761 >> 8 % uint32(i+1)) }

// attentionShapes put sequence ends and document starts at the edges of 64-row tiles and 128-row blocks, and make the
// kernels skip fully masked tiles.
var attentionShapes = map[string]attentionShape{
	"a single token":                               {device.BF16, 1, 1, 2, 1, 64, oneDocument},
	"one token per sequence, head size 128":        {device.BF16, 3, 1, 2, 2, 128, oneDocument},
	"exactly one tile":                             {device.BF16, 1, 64, 2, 2, 128, oneDocument},
	"one tile plus one row":                        {device.BF16, 1, 65, 2, 1, 64, oneDocument},
	"one block plus one row, 7 heads per KV head":  {device.BF16, 1, 129, 7, 1, 64, documentsOf(37)},
	"8 heads per KV head, head size 128":           {device.BF16, 1, 70, 8, 1, 128, documentsOf(31)},
	"documents mask whole tiles":                   {device.BF16, 1, 300, 2, 1, 64, documentsOf(130)},
	"documents mask whole tiles, head size 128":    {device.BF16, 1, 259, 1, 1, 128, documentsOf(64)},
	"two sequences ending inside the third tile":   {device.BF16, 2, 180, 2, 2, 128, documentsOf(150)},
	"non-monotonic document starts":                {device.BF16, 1, 150, 2, 1, 64, func(i int) int { return i % 3 * i / 3 }},
	"single-token documents":                       {device.BF16, 1, 66, 1, 1, 64, func(i int) int { return i }},
	"more than 32 tiles":                           {device.BF16, 1, 33*64 + 1, 1, 1, 64, documentsOf(63)},
	"keys more than 32 tiles back":                 {device.BF16, 1, 38*64 + 1, 1, 1, 64, fartherBack},
	"9-token documents":                            {device.BF16, 1, 300, 1, 1, 64, documentsOf(9)},
	"25-token documents, head size 128":            {device.BF16, 1, 300, 1, 1, 128, documentsOf(25)},
	"keys more than 32 tiles back, head size 128":  {device.BF16, 1, 38*64 + 1, 1, 1, 128, fartherBack},
	"a few rows attend to all keys":                {device.BF16, 1, 200, 1, 1, 64, farBack},
	"a few rows attend to all keys, head size 128": {device.BF16, 1, 200, 1, 1, 128, farBack},
	"random document starts":                       {device.BF16, 1, 300, 1, 1, 64, randomStart},
	"random document starts, head size 128":        {device.BF16, 1, 300, 1, 1, 128, randomStart},
	"1-tile window":                                {device.BF16, 1, 8 * 64, 1, 1, 64, windowOf(0)},
	"two GQA groups, each split into parts":        {device.BF16, 1, 70, 4, 2, 64, documentsOf(33)},
	"2-tile window":                                {device.BF16, 1, 8 * 64, 1, 1, 64, windowOf(1)},
	"3-tile window, head size 128":                 {device.BF16, 1, 8 * 64, 1, 1, 128, windowOf(2)},
	"4-tile window":                                {device.BF16, 1, 8 * 64, 1, 1, 64, windowOf(3)},
	"2-tile window, head size 128":                 {device.BF16, 1, 8 * 64, 1, 1, 128, windowOf(1)},
	"3-tile window":                                {device.BF16, 1, 8 * 64, 1, 1, 64, windowOf(2)},
	"4-tile window, head size 128":                 {device.BF16, 1, 8 * 64, 1, 1, 128, windowOf(3)},
	"GQA group split in two":                       {device.BF16, 1, 9, 2, 1, 64, oneDocument},
	"GQA group split in three":                     {device.BF16, 1, 9, 3, 1, 128, oneDocument},
	"GQA group split in four":                      {device.BF16, 1, 9, 4, 1, 64, oneDocument},
	"GQA group split in four, head size 128":       {device.BF16, 1, 9, 4, 1, 128, oneDocument},
	"GQA group split in five":                      {device.BF16, 1, 9, 5, 1, 64, oneDocument},
	"GQA group split in seven":                     {device.BF16, 4, 70, 7, 1, 64, documentsOf(41)},
	"GQA group split in six, head size 128":        {device.BF16, 2, 66, 6, 1, 128, documentsOf(33)},
	"enough blocks without splitting GQA groups":   {device.BF16, 64, 2, 4, 2, 64, oneDocument},
	"head size 256, three short sequences":         {device.BF16, 3, 2, 2, 2, 256, oneDocument},
	"head size 256, one block plus one row":        {device.BF16, 1, 129, 1, 1, 256, oneDocument},
	"head size 256, documents mask whole tiles":    {device.BF16, 2, 150, 1, 1, 256, documentsOf(47)},
	"head size 256, random document starts":        {device.BF16, 1, 170, 1, 1, 256, randomStart},
	"head size 256, keys more than 32 tiles back":  {device.BF16, 1, 36*16 + 1, 1, 1, 256, loneQueries},
	"head size 256, two GQA groups in four parts":  {device.BF16, 1, 19, 8, 2, 256, documentsOf(11)},
	"head size 256, GQA group split in seven":      {device.BF16, 1, 3, 7, 1, 256, oneDocument},
	"head size 256, two heads per part":            {device.BF16, 64, 1, 3, 1, 256, oneDocument},
	"fp32, head size 256":                          {device.F32, 2, 11, 4, 2, 256, documentsOf(7)},
	"fp32, one token per sequence":                 {device.F32, 2, 1, 2, 1, 128, oneDocument},
	"fp32, 7 heads per KV head":                    {device.F32, 1, 33, 7, 1, 64, documentsOf(10)},
	"fp32, no GQA, non-monotonic document starts":  {device.F32, 2, 19, 2, 2, 128, func(i int) int { return i % 3 * i / 3 }},
}

// operations returns the forward and backward operations on newly allocated tensors. Run the forward one first, because
// the backward one reads its outputs.
func (s attentionShape) operations(m optest.Memory) (*device.Attention, *device.AttentionBackward) {
	rows := s.seqs * s.seqLen
	q, k := rows*s.heads*s.size, rows*s.kvHeads*s.size
	f := &device.Attention{
		Q: m.Normal(s.typ, q, 0, 1), K: m.Normal(s.typ, k, 0, 1), V: m.Normal(s.typ, k, 0, 1),
		Start: m.Ints(rows, func(i int) int { return s.start(i % s.seqLen) }),
		Out:   m.Blank(s.typ, q), LSE: m.Blank(device.F32, rows*s.heads),
		Seqs: s.seqs, SeqLen: s.seqLen, Heads: s.heads, KVHeads: s.kvHeads, HeadSize: s.size,
		Scale: float32(1 / math.Sqrt(float64(s.size))),
	}
	return f, &device.AttentionBackward{
		Q: f.Q, K: f.K, V: f.V, Start: f.Start, Out: f.Out, LSE: f.LSE,
		DOut: m.Normal(s.typ, q, 0, 1), D: m.Blank(device.F32, rows*s.heads), Parts: m.Parts(f),
		DQ: m.Blank(s.typ, q), DK: m.Blank(s.typ, k), DV: m.Blank(s.typ, k),
		Seqs: s.seqs, SeqLen: s.seqLen, Heads: s.heads, KVHeads: s.kvHeads, HeadSize: s.size, Scale: f.Scale,
	}
}

func TestAttentionAtTileAndDocumentBoundaries(t *testing.T) {
	testtier.Long(t)
	for _, name := range slices.Sorted(maps.Keys(attentionShapes)) {
		s := attentionShapes[name]
		t.Run(name, func(t *testing.T) {
			rng := optest.Rand(t)
			memory := optest.NewMemory(t, rng)
			forward, back := s.operations(memory)
			schedules := schedules
			if s.seqs*s.seqLen*s.heads*s.size > 1<<14 { // large shapes take only eager copies and the race detector
				schedules = schedules[1:3]
			}
			if err := verify(memory, rng, forward, schedules...); err != nil {
				t.Error(err)
			}
			forward.Reference() // the backward pass needs the forward outputs, Out and LSE
			if err := verify(memory, rng, back, schedules...); err != nil {
				t.Error(err)
			}
		})
	}
}

// The sequence lengths put the last valid row in every warp, lane and accumulator register.
func TestAttentionHandlesPartialLastTile(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, size := range headSizes {
		memory := optest.NewMemory(t, rng)
		for n := 8; n < 128; n++ {
			// Only at head size 64 does a warp have more than 16 rows.
			if n > 24 && n%(size/8) != 5 && (size > 64 || n < 33 || n > 64) {
				continue
			}
			forward, back := attentionShape{device.BF16, 1, n, 1, 1, size, oneDocument}.operations(memory)
			if err := verify(memory, rng, forward, schedules[0]); err != nil {
				t.Errorf("%d rows, head size %d: %v", n, size, err)
			}
			forward.Reference()
			if err := verify(memory, rng, back, schedules[0]); err != nil {
				t.Errorf("%d rows, head size %d: %v", n, size, err)
			}
		}
	}
}

// The driver's PTX compiler may fuse a mul and an add that have no rounding modifier into an FMA. In the online
// softmax, an unchanged row maximum would then leave a rounding residue instead of 0, and every tile would rescale the
// sums by slightly more or less than 1.
func TestAttentionPTXHasNoMulAddFusibleIntoFMA(t *testing.T) {
	product := regexp.MustCompile(`^\s*(?:@!?%p\d+ )?mul(?:\.ftz)?\.f32\s+(%f\d+),`)
	sum := regexp.MustCompile(`^\s*(?:@!?%p\d+ )?(?:add|sub)(?:\.ftz)?\.f32\s+%f\d+, (%f\d+), (%f\d+);`)
	fusible := func(text string) (found []string) {
		products := map[string]bool{}
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, ".visible .entry ") {
				clear(products)
			}
			if m := product.FindStringSubmatch(line); m != nil {
				products[m[1]] = true
			} else if m := sum.FindStringSubmatch(line); m != nil && (products[m[1]] || products[m[2]]) {
				found = append(found, strings.TrimSpace(line))
			}
		}
		return found
	}
	if found := fusible("mul.f32 \t%f3, %f1, %f2;\nadd.f32 \t%f4, %f1, %f2;\n@%p1 sub.f32 \t%f5, %f4, %f3;\nadd.rn.f32 \t%f6, %f3, %f1;\n"); len(found) != 1 {
		t.Errorf("found %q, want exactly one fusible addition", found)
	}
	for _, module := range []string{"attention", "attention_backward"} {
		if found := fusible(PTX(module)); len(found) > 0 {
			t.Errorf("%s: %d additions could be fused into an FMA, such as %q", module, len(found), found[0])
		}
	}
}

func TestFP32AttentionQueryGradientIsZeroWithSingleKey(t *testing.T) {
	memory := optest.NewMemory(t, optest.Rand(t))
	forward, back := attentionShape{device.F32, 1, 20, 4, 2, 64, func(i int) int { return i }}.operations(memory)
	for _, op := range []device.Op{forward, back} {
		if err := run(op, schedules[0], 0); err != nil {
			t.Fatal(err)
		}
	}
	for i := range int(back.DQ.Len) {
		if x := optest.At(back.DQ, i); x != 0 {
			t.Fatalf("DQ[%d] of a row that attends only to itself is %v, want 0", i, x)
		}
	}
}

// The dot product of the first key with any query overflows fp32 to −∞.
func TestAttentionIgnoresNegativeInfinityScores(t *testing.T) {
	const rows, size = 70, 64
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		queries := func(n int) device.Tensor { return memory.Floats(typ, n*size, func(int) float64 { return 0x1p100 }) }
		keys := func(n int) device.Tensor {
			return memory.Floats(typ, n*size, func(i int) float64 {
				if i < size && n > 1 {
					return -0x1p100
				}
				return 0x1p-105 * rng.NormFloat64()
			})
		}
		forward, _ := attentionShape{typ, 1, rows, 1, 1, size, oneDocument}.operations(memory)
		forward.Q, forward.K = queries(rows), keys(rows)
		decode := &device.AttentionDecode{
			Q: queries(1), K: keys(1), V: memory.Normal(typ, size, 0, 1), KCache: keys(rows), VCache: memory.Normal(typ, rows*size, 0, 1),
			Cached: memory.Ints(1, func(int) int { return rows - 1 }), Out: memory.Blank(typ, size),
			Seqs: 1, SeqLen: 1, CacheLen: rows, Heads: 1, KVHeads: 1, HeadSize: size, Scale: forward.Scale,
		}
		for _, c := range []struct {
			op   device.Op
			out  *device.Tensor
			from int // first output element to check; query 0 attends only to the −∞ key
		}{{forward, &forward.Out, size}, {decode, &decode.Out, 0}} {
			want := memory.Clone(c.op)
			want.Reference()
			if err := run(c.op, schedules[0], 0); err != nil {
				t.Fatal(err)
			}
			for i, o := range device.Operands(want) {
				for j := c.from; device.Operands(c.op)[i].T == c.out && j < int(o.T.Len); j++ {
					if x, y := optest.At(*c.out, j), optest.At(*o.T, j); !(math.Abs(x-y) <= 0x1p-6) {
						t.Fatalf("%s, %v: Out[%d] is %v, want %v", device.Name(c.op), typ, j, x, y)
					}
				}
			}
		}
	}
}

// rangeCheckRows returns one row for each load of the kernels' range checks on Start and End.
func rangeCheckRows(typ device.DType) []int {
	if typ == device.F32 {
		return []int{5}
	}
	return []int{5, 40, 70, 100, 129}
}

func TestAttentionTrapsOnDocumentStartOutOfRange(t *testing.T) {
	testtier.Long(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, optest.Rand(t))
		for _, size := range headSizes {
			for _, row := range rangeCheckRows(typ) {
				for _, wrong := range []int{row + 1, -1} {
					forward, back := attentionShape{typ, 1, row + 2, 1, 1, size, oneDocument}.operations(memory)
					forward.Start.I32()[row] = int32(wrong)
					for _, op := range []device.Op{forward, back} {
						if err := verifyTraps(op); err != nil {
							t.Errorf("%v, %s, a start of %d in row %d: %v", typ, device.Name(op), wrong, row, err)
						}
					}
				}
			}
		}
	}
}

func TestLowerRejectsUnsupportedAttentionArguments(t *testing.T) {
	memory := optest.NewMemory(t, optest.Rand(t))
	for want, change := range map[string]func(*attentionShape){
		"unsupported head size 80: the GPU kernels need 64, 128 or 256": func(s *attentionShape) { s.size = 80 },
		"operands of f64": func(s *attentionShape) { s.typ = device.F64 },
	} {
		s := attentionShape{device.BF16, 1, 3, 2, 1, 64, oneDocument}
		change(&s)
		forward, back := s.operations(memory)
		decode := &device.AttentionDecode{Q: forward.Q, Seqs: 1, SeqLen: 3, Heads: 2, KVHeads: 1, HeadSize: s.size, Scale: forward.Scale}
		for _, op := range []device.Op{forward, back, decode} {
			if _, err := Lower(op); err == nil || !strings.Contains(err.Error(), device.Name(op)+": ") || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", device.Name(op), err, want)
			}
		}
	}
	large := &device.AttentionBackward{
		Q: memory.Blank(device.BF16, 1), Seqs: 60000, SeqLen: 60000, Heads: 2, KVHeads: 1, HeadSize: 64, Scale: 1,
	}
	if _, err := Lower(large); err == nil || !strings.Contains(err.Error(), "overflow the kernel's index; make the micro-batch smaller") {
		t.Error(err)
	}
	forward, _ := attentionShape{device.BF16, 1, 3, 2, 1, 64, oneDocument}.operations(memory)
	forward.V.Addr += 2
	forward.Scale = -1
	_, err := Lower(forward)
	for _, want := range []string{"not aligned to 16 bytes", "a positive scale"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
