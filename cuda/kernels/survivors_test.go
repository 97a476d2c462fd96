package kernels

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda/sim/mutate"
)

// A survivor explains why some mutants cannot or need not be killed. It matches mutants of the given kinds in PTX that
// was compiled from the given source lines.
type survivor struct {
	why   string
	kinds []mutate.Kind
	lines []linePattern
}

// A linePattern matches the CUDA source lines that contain `line`, in `file` or, if that is empty, in any file.
type linePattern struct{ file, line string }

// arithmetic lists the mutation kinds that can survive in code that is never executed.
var arithmetic = []mutate.Kind{
	mutate.IndexShifted, mutate.ImmediateChanged, mutate.ShiftChanged, mutate.OperandsSwapped, mutate.ComparisonMoved,
	mutate.OperatorChanged, mutate.PredicateLost, mutate.PredicateNegated, mutate.RoundingChanged, mutate.StoreDropped,
}

var survivors = []survivor{
	{
		"a−b and b−a have the same square",
		[]mutate.Kind{mutate.OperandsSwapped},
		[]linePattern{{"vision.cu", "squares += (s[k] - mean) * (s[k] - mean);"}},
	},
	{
		"the checks of a window overlap, so another check, row or kernel also traps",
		[]mutate.Kind{mutate.IndexShifted, mutate.ImmediateChanged, mutate.ComparisonMoved, mutate.PredicateLost},
		[]linePattern{{"bidirectional.cu", "in_range(start[row], row + 1)"}},
	},
	{
		"the compiler copies this mask for Length, where a visible score implies the earlier ones, and queries past the end are zero",
		[]mutate.Kind{mutate.ImmediateChanged, mutate.ComparisonMoved},
		[]linePattern{{"attention_backward.cuh", "if (viewers.contains("}},
	},
	{
		"the group kernel uses only the end of a run, but the compiler keeps the search for its beginning",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.OperatorChanged, mutate.IndexShifted, mutate.OperandsSwapped},
		[]linePattern{{"decode.cu", "const int length = run_of(a, t, position).end - t"}},
	},
	{
		"a word's first byte is never beyond its row",
		[]mutate.Kind{mutate.ComparisonMoved},
		[]linePattern{{"int8.cu", "if (row < a.rows && first + k < a.columns)"}},
	},
	{
		"values beyond a row are multiplied by zero, too small to count, or not stored",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"int8.cu", "k == 0 || k < left"}, {"int8.cu", "if (first < a.dim) {"}, {"int8.cu", "if (vector) return load("}, {"int8.cu", "scales[k] = a.column_scales &&"}},
	},
	{
		"a magnitude below the floor gives zero codes with either factor, and a NaN's payload is unspecified",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"int8.cu", "return largest < FLOOR_BITS"}, {"int8.cu", "largest : NAN_BITS"}},
	},
	{
		"the compiler tests the loop's condition before the first round, which every launched warp runs",
		[]mutate.Kind{mutate.ImmediateChanged, mutate.ComparisonMoved},
		[]linePattern{{"int8.cu", "first / 128 * 128 < a.dim"}, {"int8.cu", "row < end; row++"}, {"int8.cu", "i < 32 && top + i"}},
	},
	{
		"erff's polynomials agree where they meet, and their last bits are below the rounding of 1 + erf",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged},
		[]linePattern{{"vision.cu", "fmaf(erff("}},
	},
	{
		"softmax does not change if all scores grow by a constant",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"bidirectional.cu", "const float score = a.scale * dot("}},
	},
	{
		"any huge number serves as the largest, and any exponent below -150 has weight zero",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{
			{"sample.cu", "fminf(LOG2E / temperature, LARGEST)"},
			{"sample.cu", "p.max = fmaxf(p.max, x[k]);"},
			{"sample.cu", "fmaxf(y, MIN_EXPONENT)"},
			{"sample.cu", "row_max = fmaxf(row_max, parts[i].max);"},
			{"sample.cu", "float exponent(float logit)"},
			{"sample.cu", "for (int first = 0; first < n; first += 32) {"},
		},
	},
	{
		"a further round of the search has only weights of zero",
		[]mutate.Kind{mutate.ComparisonMoved},
		[]linePattern{{"sample.cu", "for (int first = 0; first < n; first += 32) {"}},
	},
	{
		"the target is not used after the second search",
		[]mutate.Kind{mutate.OperandsSwapped, mutate.ImmediateChanged, mutate.ShuffleChanged},
		[]linePattern{{"sample.cu", "target -= __shfl_sync(ALL_LANES, cumulative - w, found);"}},
	},
	{
		"the compiler copies the scalar loop for fp32 scales, and there still multiplies the flag, which is zero",
		[]mutate.Kind{mutate.ShiftChanged},
		[]linePattern{{"grouped.cu", "* widen_absmax(load_absmax("}},
	},
	{
		"one operand's padding meets zeros of the other, or belongs to results that are not stored",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"grouped.cu", "y.copy_elements(next_b,"}, {"grouped.cu", "if (y.has(i)) codes[i] ="}, {"grouped.cu", "to[along][across] ="}},
	},
	{
		"keys are distinct and far above 1, and a NaN's place among infinities does not matter, because all weights are then NaN",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged},
		[]linePattern{
			{"experts.cu", "if (key < previous) best = max(best, key);"},
			{"experts.cu", "const int row = warp_row(), lane = threadIdx.x % 32;"},
			{"experts.cu", "const u32 bits = logit == logit"},
		},
	},
	{
		"any part that covers the choices, and any lane of a warp's equal sums, gives the same order; no warp follows the last",
		[]mutate.Kind{mutate.IndexShifted, mutate.ImmediateChanged},
		[]linePattern{
			{"experts.cu", "const int choices = a.rows * a.count, part ="},
			{"experts.cu", "const int expert = blockIdx.x, warp ="},
			{"experts.cu", "next += partial[w][0]"},
		},
	},
	{
		"a flag is only compared with zero, a mask's lowest bit is always clear in its operand, and depth is never negative",
		[]mutate.Kind{mutate.ImmediateChanged, mutate.ComparisonMoved},
		[]linePattern{
			{"experts.cu", "if (!a.normalize) sum ="},
			{"experts.cu", "if (chosen[j] == e) counts = true"},
			{"grouped.cu", "const u64 weight = t.b +"},
			{"grouped.cu", "top = warp / 4 * 64"},
			{"grouped.cu", "const bf16 *now_a ="},
			{"grouped.cu", "if (row % 16 == 0) {"},
			{"grouped.cu", "for (int k = 0; k < t.depth + STEP; k += STEP) {"},
		},
	},
	{
		"all lanes hold the same value, so any of them may store it",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{
			{"", "threadIdx.x % 32 == 0"},
			{"", "threadIdx.x == 0"},
			{"", "lane == 0"},
			{"attention_backward.cuh", "threadIdx.x % ACROSS == 0"},
			{"attention_forward.cuh", "const int lane = threadIdx.x % 32, warp = threadIdx.x / 32;"},
			{"attention_backward.cuh", "half = threadIdx.x / HALF;"},
			{"embed_backward.cu", "lane = threadIdx.x % 32;"},
			{"norm.cu", "if (at.thread == 0) a.rstd[at.row] = rstd;"},
			{"decode.cu", "if (team == 0) store"},
			{"decode.cu", "if (team != 0) return;"},
			{"embed_backward.cu", "__ballot_sync(0xffffffffu, i < int(a.rows) && a.ids[i] == id)"},
			{"embed_backward.cu", "if (!__syncthreads_or(any)) continue;"},
			{"common.cuh", "if (threadIdx.x % 32 < ACROSS) partial"},
			{"rope.cu", "item += WEIGHT_WARPS * 32) {"},
		},
	},
	{
		"the mutated initial value belongs to an inactive lane, or is overwritten before use",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{
			{"attention_forward.cuh", "for (; tile <= last; stage ^= 1) {"},
			{"attention_backward.cuh", "for (; tile <= last; stage ^= 1) {"},
			{"attention_backward.cuh", "for (int j = 0; j < 8; j++) sum += x[j] * y[j];"},
			{"attention_backward.cu", "for (int part = 0; part < a.parts; part++) {"},
			{"attention_backward.cu", "if (++head == end_head) return false;"},
			{"attention_backward.cuh", "if (++head == end_head) return false;"},
			{"common.cuh", "reinterpret_cast<Pack<float, N> *>(p)[i] = x;"},
			{"common.cuh", "reinterpret_cast<Pack<u32, N / 2> *>(p)[i] = x;"},
			{"common.cuh", "p[i * N + k] = from_float<bf16>(from[k]);"},
			{"common.cuh", "total += partial[w][threadIdx.x];"},
			{"common.cuh", "if (threadIdx.x < ACROSS * N) {"},
			{"common.cuh", "Pack<u32, N / 2> x = reinterpret_cast<const Pack<u32, N / 2> *>(p)[i];"},
			{"bias.cu", "if (threadIdx.x < ACROSS * N && column < a.width)"},
			{"decode.cu", "for (i64 j = team; j - team < rows; j += 2 * TEAMS) {"},
			{"decode.cu", "if (j + u * TEAMS >= rows"},
			{"decode.cu", "const int head = blockIdx.x % a.heads"},
			{"headloss.cu", "observe<U, T, N>(s, x, i);"},
			{"headloss.cu", "if (threadIdx.x == 0) a.loss[blockIdx.x] = 0;"},
			{"norm.cu", "if (i >= packs) continue;"},
			{"norm.cu", "store_or_add<float>(a.dweight, i, total, a.accumulate);"},
			{"reduce.cu", "bool valid = block * NORM_BLOCK < a.n;"},
			{"rope.cu", "if (a.q_weight != nullptr) {"},
			{"rope.cu", "const T *weight = "},
			{"rope.cu", "total += a.sums[part * 2 * a.head_size + i];"},
		},
	},
	{
		"exp(−∞ − x) is 0 for any finite x",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"attention_forward.cuh", "const float offset = new_scaled == neg_inf() ? 0.0f : new_scaled;"}},
	},
	{
		"a lane needs only its own rows' masks, which four lanes share; the other lanes' bounds only skip work",
		[]mutate.Kind{mutate.ShuffleChanged, mutate.OperatorChanged},
		[]linePattern{{"attention.cuh", "x = min(x, __shfl_xor_sync(0xffffffffu, x, d));"}, {"attention.cuh", "max_start = max(max_start, start[i]);"}},
	},
	{
		"a key can equal the row, or the row's start, at only one in four or eight unrolled positions",
		[]mutate.Kind{mutate.ComparisonMoved},
		[]linePattern{{"attention.cuh", "bool hides(int i, int key)"}, {"attention_backward.cuh", "if (from <= key && key <= q) visible |= 1u << (8 * i + j);"}},
	},
	{
		"tiles and warps start at multiples of 16 rows, so the operands are never equal, or being off by one is harmless",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged, mutate.IndexShifted},
		[]linePattern{
			{"attention.cuh", "return any && key <= first + 16 * M - 1 && key + n > min_start;"},
			{"attention.cuh", "bool sees_all(int key, int n)"},
			{"attention.cuh", "any = first < seq_len;"},
			{"attention_backward.cuh", "const int key = first_key + half;"},
			{"attention_backward.cu", "const int lane = threadIdx.x % 32, warp = threadIdx.x / 32;"},
			{"attention_backward.cuh", "const int lane = threadIdx.x % 32, warp = threadIdx.x / 32;"},
			{"attention_backward.cuh", "query < limit && query + 31 >= block + row"},
			{"attention_backward.cuh", "const int row = warp % (HALF / 32) * (16 * M);"},
			{"attention_backward.cuh", "const u32 queries = tiles + lane_offset_b<D>(), query_rows = tiles + lane_offset_a<D>();"},
			{"attention_backward.cuh", "const u32 keys = tiles + lane_offset_b<D>(), values = keys + BYTES, key_rows = tiles + lane_offset_a<D>();"},
			{"attention.cuh", "u32 swizzle(int r, int c) { return u32(r * (2 * D) + ((c ^ (r & 7)) << 4)); }"},
		},
	},
	{
		"the first tile that a block reads is full, unless it is the block's own, which begins at a multiple of 128",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{
			{"attention_forward.cuh", "copy_tile<D, KEYS>(to, k + at, kv_stride, rows.keys(a.seq_len) - tile * KEYS);"},
			{"attention_backward.cuh", "copy_tile<D, KEYS>(to, k + at, kv_stride, rows.keys(a.seq_len) - tile * KEYS);"},
		},
	},
	{
		"any initial tile index past the last tile works",
		[]mutate.Kind{mutate.IndexShifted},
		[]linePattern{{"attention_backward.cuh", "int head = first_head - 1, base = last_tile, tile = last_tile + 1;"}},
	},
	{
		"both MMA operands are permuted in the same way",
		[]mutate.Kind{mutate.IndexShifted},
		[]linePattern{{"attention.cuh", "ldmatrix(to, at_column<D>(at, k) + row * (2 * D));"}, {"attention_backward.cuh", "mma(ds[m][2 * n + 1], x[m], b[2], b[3]);"}},
	},
	{
		"a warp's staging area may be anywhere in shared memory, as long as no other warp uses it",
		[]mutate.Kind{mutate.ShiftChanged},
		[]linePattern{{"", "shared + (warp * M + m) * (16 * D / 8));"}},
	},
	{
		"these loops run at least once: a row is in its sequence and attends to itself, and a GQA group has a head",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.PredicateLost, mutate.IndexShifted},
		[]linePattern{
			{"attention_f32.cu", "for (int i = at; i < end; i++)"},
			{"attention_f32.cu", "j <= at; j++) {"},
			{"attention_forward.cuh", "for (; tile <= last; stage ^= 1) {"},
			{"bidirectional.cu", "for (int key = keys.begin; key < keys.end; key++) {"},
			{"attention_f32.cu", "for (int head = p.head * group; head < (p.head + 1) * group; head++) {"},
			{"attention_f32.cu", "const Row<D> k(a.k + self), v(a.v + self);"},
		},
	},
	{
		"the kernel runs only with at least two parts",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged, mutate.PredicateLost, mutate.IndexShifted},
		[]linePattern{{"attention_backward.cu", "for (int part = 0; part < a.parts; part++) {"}},
	},
	{
		"the cache always holds at least the new row",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged},
		[]linePattern{{"decode.cu", "for (i64 j = team; j - team < rows; j += 2 * TEAMS) {"}, {"decode.cu", "w < TEAMS && w < rows; w++)"}},
	},
	{
		"another kernel of the same operation also traps on the out-of-range index",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged, mutate.PredicateLost},
		[]linePattern{{"decode.cu", "return in_range(a.cached[s], 0x7fffffff);"}, {"conv.cu", "decode_slot(a, first - 1) == slot"}, {"rope.cu", "in_range(a.pos["}},
	},
	{
		"in the fp32 kernels, both branches store the weight gradient as fp32",
		arithmetic,
		[]linePattern{
			{"norm.cu", "if (a.wide)"},
			{"norm.cu", "store_or_add<T>(a.dweight, i, total, a.accumulate);"},
			{"rope.cu", "if (query ? a.q_wide : a.k_wide)"},
			{"rope.cu", "store_or_add<T>(dweight, column, total, a.accumulate);"},
		},
	},
	{
		"this loop runs only with 2, 4 or 8 warps per row",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged},
		[]linePattern{{"norm.cu", "do x += partial[at.first + w];"}},
	},
	{
		"a row too long for the registers uses all of the block's warps, so its first warp is 0",
		[]mutate.Kind{mutate.ShiftChanged},
		[]linePattern{
			{"norm.cu", "for (int i = at.thread + KEEP * at.threads; i < packs; i += at.threads)"},
			{"norm.cu", "thread = threadIdx.x - first * 32;"},
			{"norm.cu", "if (a.residual == nullptr) return;"},
			{"norm.cu", "if (a.dsum != nullptr) {"},
		},
	},
	{
		"the loop, unrolled by four, has a counter separate from its addresses; a small offset in it matters only after about fifty iterations",
		[]mutate.Kind{mutate.IndexShifted},
		[]linePattern{
			{"bias.cu", "for (i64 row = down; row < a.rows; row += DOWN) {"},
			{"norm.cu", "r += COLUMN_WARPS * 32 / C) {"},
		},
	},
	{
		"the bits that the mutated mask adds are always zero",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{
			{"bias.cu", "for (i64 row = down; row < a.rows; row += DOWN) {"},
			{"bias.cu", "int across = threadIdx.x % ACROSS"},
			{"norm.cu", "r += COLUMN_WARPS * 32 / C) {"},
		},
	},
	{
		"any nonzero value counts as true",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"reduce.cu", "return (word & E) == E ||"}, {"reduce.cu", "found |= not_finite<T>("}},
	},
	{
		"squaring discards the sign",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"reduce.cu", "load(to, p, i);"}},
	},
	{
		"the compiler duplicates this line for the partial last vector of aligned input, whose last element is never in range",
		arithmetic,
		[]linePattern{{"reduce.cu", "to[k] = i * N + k < n ? to_float(p[i * N + k]) : 0.0f;"}},
	},
	{
		"an addend 54 binary places below the sum cannot be a tie, and one 53 places below is added sequentially anyway",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged},
		[]linePattern{{"reduce.cu", "exact = exact && !(lost > 0 && lost <= 53 && rest == one << (lost - 1));"}},
	},
	{
		"an extra iteration past the last row matches no row",
		[]mutate.Kind{mutate.ComparisonMoved},
		[]linePattern{{"embed_backward.cu", "for (int from = row; from < int(a.rows); from += SCAN) {"}},
	},
	{
		"the compiler unrolls by two and the iteration count is even here, so the operands are never equal",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"headloss.cu", "differentiate<U, T, N>(row, x, i);"}},
	},
	{
		"a−b and b−a have the same parity",
		[]mutate.Kind{mutate.OperandsSwapped},
		[]linePattern{{"attention_f32.cu", "const Row<D> k(a.k + other), v(a.v + other);"}},
	},
	{
		"the other lanes hold the same sums, so their stores change nothing",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.PredicateNegated},
		[]linePattern{{"common.cuh", "if (threadIdx.x % 32 < ACROSS) partial"}, {"reduce.cu", "if (valid && lane == 0) a.parts[block] = sum;"}},
	},
	{
		"the compiler uses 32-bit division if the operands fit, and no test has larger ones",
		[]mutate.Kind{mutate.OperandsSwapped, mutate.PredicateLost},
		[]linePattern{{"attention_f32.cu", "row = i / heads;"}, {"attention_f32.cu", "first = row / seq_len * seq_len;"}},
	},
	{
		"the rounding mode does not affect NaN or infinity",
		[]mutate.Kind{mutate.RoundingChanged},
		[]linePattern{{"adamw.cu", "return from_float<bf16>(x);"}},
	},
	{
		"a sum that starts at the smallest fp32 subnormal instead of zero rounds to the same bf16",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"quantize.cu", "if (a.accumulate) load4(sum, dst, a.vector);"}},
	},
	{
		"the eight threads of a tile's row, or of a pair of columns, hold the same value, so any of them may store it",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"", "tile_column() == 0"}, {"", "part() == 0"}, {"deltarule.cuh", "int tile_column()"}, {"deltarule_backward.cu", "if (q.lane() == 0) {"}},
	},
	{
		"another block or kernel of the same recurrent operation also traps on the invalid link, slot or position",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged, mutate.PredicateLost},
		[]linePattern{
			{"recurrence.cuh", "slot = in_range(a.slot[row], a.slots);"},
			{"recurrence.cuh", "if (position < 0) __trap();"},
			{"recurrence.cuh", "int parent(int row) const"},
			{"deltarule_backward.cu", "tree.stage(tile.routes, row);"},
		},
	},
	{
		"key and value sizes are multiples of 32, so being off by one is harmless",
		[]mutate.Kind{mutate.ComparisonMoved, mutate.ImmediateChanged},
		[]linePattern{{"deltarule.cuh", "32 * j >= size"}, {"deltarule.cuh", "32 * j < size"}},
	},
	{
		"in a reverse sweep, the next tile never starts at the number of rows",
		[]mutate.Kind{mutate.ComparisonMoved},
		[]linePattern{{"deltarule_backward.cu", "sweep<true>("}},
	},
	{
		"the state holds rows of X, which are already bf16",
		[]mutate.Kind{mutate.RoundingChanged},
		[]linePattern{{"conv.cu", "store(static_cast<T *>(a.state)"}},
	},
	{
		"a missing ancestor that counts as a subnormal instead of zero changes no result",
		[]mutate.Kind{mutate.ImmediateChanged},
		[]linePattern{{"conv.cu", "if (rows[j] >= 0) load(x[j]"}},
	},
}

// sources maps each CUDA source file's name to its lines.
type sources map[string][]string

func sourcesOf(t *testing.T) sources {
	s := sources{}
	for _, pattern := range []string{"*.cu", "*.cuh"} {
		files, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			s[f] = strings.Split(readFile(t, f), "\n")
		}
	}
	return s
}

func (s sources) at(p mutate.Place) string { return strings.TrimSpace(s[p.File][p.Line-1]) }

// library reports whether a mutant changes the internals of CUDA's expf or logf, where many mutants are equivalent.
// expf multiplies two powers whose exponents may be split anywhere, and its last constant is below the error bound.
// logf splits its argument near 2/3, and handles zero, infinity and subnormals, which no sum of exponentials is.
func (s sources) library(x mutate.Mutant) bool {
	if len(x.Source) == 0 || !regexp.MustCompile(`\b(expf|logf|log2f|log1pf)\(`).MatchString(s.at(x.Source[0])) {
		return false
	}
	switch x.Kind {
	case mutate.ImmediateChanged, mutate.OperandsSwapped, mutate.ComparisonMoved, mutate.PredicateLost, mutate.IndexShifted:
		return true
	}
	return false
}

// explain fails for each surviving mutant without an entry in survivors, and logs how many each entry matches. If all
// mutants were run, it also fails for entries that match none.
func explain(t *testing.T, sources sources, left []mutate.Mutant, all bool) {
	t.Helper()
	used := make([]int, len(survivors))
	for _, x := range left {
		i := slices.IndexFunc(survivors, func(s survivor) bool {
			return slices.Contains(s.kinds, x.Kind) && slices.ContainsFunc(x.Source, func(p mutate.Place) bool {
				return slices.ContainsFunc(s.lines, func(l linePattern) bool {
					return (l.file == "" || l.file == p.File) && strings.Contains(sources.at(p), l.line)
				})
			})
		})
		if i < 0 {
			what := fmt.Sprintf("mutant survived without an explanation: %v", x)
			for _, p := range x.Source {
				what += "\n\t" + sources.at(p)
			}
			t.Error(what)
			continue
		}
		used[i]++
	}
	for i, s := range survivors {
		switch {
		case used[i] > 0:
			t.Logf("%d survived: %s", used[i], s.why)
		case all:
			t.Errorf("%q: no surviving mutant matches this explanation; delete it", s.why)
		}
	}
}

// An entry in survivors is stale if the source line that it quotes no longer exists.
func TestSurvivingMutantListQuotesExistingSourceLines(t *testing.T) {
	sources := sourcesOf(t)
	for _, s := range survivors {
		if s.why == "" || len(s.kinds) == 0 || len(s.lines) == 0 {
			t.Errorf("%v lacks a reason, mutation kinds or source lines", s)
		}
		for _, l := range s.lines {
			found := false
			for file, lines := range sources {
				found = found || (l.file == "" || l.file == file) &&
					slices.ContainsFunc(lines, func(line string) bool { return strings.Contains(line, l.line) })
			}
			if !found {
				t.Errorf("%s no longer contains %q: update its entry in survivors", l.file, l.line)
			}
		}
	}
}
